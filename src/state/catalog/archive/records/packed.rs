//! Converts lictor's types to and from MessagePack values as Go encodes them.
//!
//! Each type lists its fields once, and a macro generates both the encoder and the decoder from
//! that list.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::address::Address;
use lictor_base::model::name::{CheckId, KvKey, NodeName, ServiceId, ServiceName, Tag};
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use rmpv::Value;
use serde_json::Value as Json;

/// Implements [`ConsulCodec`] for a struct.
///
/// `field: "Name"` maps a field to the entry `Name`, and `field: ""` flattens the field into the
/// parent map. `as Type` converts the field through the wrapper `Type`.
macro_rules! record {
    ($type:ty { $($field:ident: $name:literal $(as $wrapper:ident)?),+ $(,)? }) => {
        impl ConsulCodec for $type {
            fn pack(&self) -> Value {
                super::packed::map([$(($name, record!(@pack self.$field, $($wrapper)?))),+])
            }

            fn unpack(value: &Value) -> Result<Self, String> {
                Ok(Self {$($field: super::packed::field(value, $name)$(.map(|$wrapper(it)| it))??),+})
            }
        }
    };
    (@pack $value:expr,) => { $value.pack() };
    (@pack $value:expr, $wrapper:ident) => { $wrapper($value.clone()).pack() };
}

/// Conversion to and from the MessagePack values in Consul's snapshots.
pub(super) trait ConsulCodec: Sized {
    fn pack(&self) -> Value;

    /// Decodes a value, treating nil as the type's zero value. The error is a user-facing message.
    fn unpack(value: &Value) -> Result<Self, String>;
}

/// Builds a MessagePack map. An entry with an empty name is a nested map, which is flattened into
/// the result.
pub(super) fn map<const N: usize>(entries: [(&str, Value); N]) -> Value {
    let mut all = Vec::with_capacity(N);
    for entry in entries {
        match entry {
            ("", Value::Map(inner)) => all.extend(inner),
            ("", _) => {}
            (name, value) => all.push((name.into(), value)),
        }
    }
    Value::Map(all)
}

/// Returns the value of a map entry, or nil if it is missing.
pub(super) fn map_entry<'a>(map: &'a Value, name: &str) -> &'a Value {
    let found = map
        .as_map()
        .and_then(|map| map.iter().find(|(key, _)| key.as_slice() == Some(name.as_bytes())));
    found.map_or(&Value::Nil, |(_, value)| value)
}

/// Unpacks the entry `name` of a map, or the map itself if `name` is empty.
pub(super) fn field<T: ConsulCodec>(map: &Value, name: &str) -> Result<T, String> {
    if name.is_empty() {
        return T::unpack(map);
    }
    T::unpack(map_entry(map, name)).map_err(|error| format!("{name}: {error}"))
}

/// Returns whether `value` is a Go zero value.
pub(super) fn is_go_zero(value: &Value) -> bool {
    match value {
        Value::Nil | Value::Boolean(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Map(entries) => entries.iter().all(|(_, value)| is_go_zero(value)),
        _ => value.as_u64() == Some(0) || value.as_slice().is_some_and(<[u8]>::is_empty),
    }
}

/// Returns whether `value` is Go's zero `time.Time`, in any time zone.
pub(super) fn is_go_zero_time(value: &Value) -> bool {
    matches!(value.as_slice(), Some([1 | 2, time @ .., _, _]) if time.starts_with(&[0; 12]) && time.len() <= 13)
}

/// Returns `read`, the result of decoding `value`, if decoding succeeded. Otherwise returns the
/// type's default if `value` is nil, or else an error that names the `expected` type.
fn default_if_nil<T: Default>(value: &Value, read: Option<T>, expected: &str) -> Result<T, String> {
    read.or_else(|| value.is_nil().then(T::default))
        .ok_or_else(|| format!("it is not a {expected}"))
}

/// Implements `ConsulCodec` for each listed type, from one expression that encodes it and one that
/// decodes it.
macro_rules! packed {
    ($($type:ty: |$it:ident| $pack:expr, |$value:ident| $unpack:expr;)+) => {$(
        impl ConsulCodec for $type {
            fn pack(&self) -> Value {
                let $it = self;
                $pack.into()
            }

            fn unpack($value: &Value) -> Result<Self, String> {
                $unpack
            }
        }
    )+};
}

packed! {
    bool: |it| *it, |value| default_if_nil(value, value.as_bool(), "boolean");
    u64: |it| *it, |value| default_if_nil(value, value.as_u64(), "non-negative number");
    i64: |it| *it, |value| default_if_nil(value, value.as_i64(), "whole number");
    f64: |it| *it, |value| default_if_nil(value, value.as_f64(), "number");
    // Consul accepts any integer as a port. As in the HTTP API, an out-of-range port becomes 0.
    u16: |it| *it, |value| Ok(Self::try_from(i64::unpack(value)?).unwrap_or(0));
    Revision: |it| it.0, |value| u64::unpack(value).map(Self);
    Duration: |it| i64::try_from(it.as_nanos()).unwrap_or(i64::MAX),
        |value| Ok(Self::from_nanos(i64::unpack(value)?.try_into().unwrap_or(0)));
    Bytes: |it| it.to_vec(), |value| raw_bytes(value).map(Self::copy_from_slice);
    // Decode lossily, since check output may be truncated in the middle of a UTF-8 character.
    String: |it| it.as_str(), |value| Ok(Self::from_utf8_lossy(raw_bytes(value)?).into_owned());
    KvKey: |it| it.as_bytes(), |value| Self::new(raw_bytes(value)?).map_err(|error| error.to_string());
    NodeName: |it| it.as_str(), |value| parse_string(value, Self::new);
    ServiceId: |it| it.as_str(), |value| parse_string(value, Self::new);
    ServiceName: |it| it.as_str(), |value| parse_string(value, Self::new);
    CheckId: |it| it.as_str(), |value| parse_string(value, Self::new);
    Tag: |it| it.as_str(), |value| parse_string(value, Self::new);
    UuidText: |it| it.as_str(), |value| parse_string(value, Self::new);
    PreparedQueryId: |it| it.as_str(), |value| parse_string(value, Self::new);
    SessionId: |it| it.to_string(), |value| parse_string(value, Self::parse);
    Address: |it| it.to_string(), |value| parse_string(value, Self::parse_lenient);
}

/// Returns the bytes of a string value. Consul's MessagePack uses the same type for strings and
/// binary data.
fn raw_bytes(value: &Value) -> Result<&[u8], String> {
    default_if_nil(value, value.as_slice(), "string")
}

fn parse_string<T, E: ToString>(value: &Value, new: fn(&str) -> Result<T, E>) -> Result<T, String> {
    new(&String::from_utf8_lossy(raw_bytes(value)?)).map_err(|error| error.to_string())
}

impl<T: ConsulCodec> ConsulCodec for Option<T> {
    fn pack(&self) -> Value {
        self.as_ref().map_or(Value::Nil, T::pack)
    }

    fn unpack(value: &Value) -> Result<Self, String> {
        (!is_go_zero(value)).then(|| T::unpack(value)).transpose()
    }
}

impl<T: ConsulCodec> ConsulCodec for Box<T> {
    fn pack(&self) -> Value {
        T::pack(self)
    }

    fn unpack(value: &Value) -> Result<Self, String> {
        T::unpack(value).map(Self::new)
    }
}

impl<T: ConsulCodec> ConsulCodec for Vec<T> {
    fn pack(&self) -> Value {
        if self.is_empty() { Value::Nil } else { Value::Array(self.iter().map(T::pack).collect()) }
    }

    fn unpack(value: &Value) -> Result<Self, String> {
        default_if_nil(value, value.as_array().map(Vec::as_slice), "list")?
            .iter()
            .map(T::unpack)
            .collect()
    }
}

impl<T: ConsulCodec + Clone> ConsulCodec for std::sync::Arc<[T]> {
    fn pack(&self) -> Value {
        self.to_vec().pack()
    }

    fn unpack(value: &Value) -> Result<Self, String> {
        Vec::unpack(value).map(Self::from)
    }
}

impl<T: ConsulCodec> ConsulCodec for BTreeMap<String, T> {
    fn pack(&self) -> Value {
        let entries = self.iter().map(|(key, value)| (key.pack(), value.pack()));
        if self.is_empty() { Value::Nil } else { Value::Map(entries.collect()) }
    }

    fn unpack(value: &Value) -> Result<Self, String> {
        let entries = default_if_nil(value, value.as_map().map(Vec::as_slice), "map")?.iter();
        entries.map(|(key, value)| Ok((String::unpack(key)?, T::unpack(value)?))).collect()
    }
}

/// Uses the format of Go's `Time.MarshalBinary`: version, seconds since year 1, nanoseconds, and
/// zone offset in minutes (-1 for UTC). Go's zero time maps to `Now(0)`.
impl ConsulCodec for Now {
    fn pack(&self) -> Value {
        let seconds = if self.0 == 0 { 0 } else { self.0 / 1_000 + SECONDS_UNTIL_1970 };
        let nanos = (self.0 % 1_000) as u32 * 1_000_000;
        [&[1][..], &seconds.to_be_bytes(), &nanos.to_be_bytes(), &[0xff; 2]].concat().into()
    }

    fn unpack(value: &Value) -> Result<Self, String> {
        let read = || {
            let [1 | 2, rest @ ..] = value.as_slice()? else { return None };
            let (seconds, rest) = rest.split_first_chunk()?;
            let seconds = u64::from_be_bytes(*seconds).saturating_sub(SECONDS_UNTIL_1970);
            let ms = u32::from_be_bytes(*rest.first_chunk()?) / 1_000_000;
            Some(Self(seconds.saturating_mul(1_000).saturating_add(ms.into())))
        };
        default_if_nil(value, read(), "time")
    }
}

impl ConsulCodec for Json {
    fn pack(&self) -> Value {
        match self {
            Self::Null => Value::Nil,
            Self::Bool(flag) => flag.pack(),
            Self::Number(number) => {
                number.as_i64().map_or_else(|| number.as_f64().pack(), Value::from)
            }
            Self::String(text) => text.pack(),
            Self::Array(items) => Value::Array(items.iter().map(Self::pack).collect()),
            Self::Object(entries) => {
                Value::Map(entries.iter().map(|(key, value)| (key.pack(), value.pack())).collect())
            }
        }
    }

    fn unpack(value: &Value) -> Result<Self, String> {
        Ok(match value {
            Value::Nil => Self::Null,
            Value::Boolean(flag) => (*flag).into(),
            // Go stores every JSON number as a float but prints `1.0` as `1`. Convert whole numbers
            // to integers, so that the JSON matches Consul's.
            Value::Integer(_) | Value::F32(_) | Value::F64(_) => {
                value.to_string().parse().unwrap_or_default()
            }
            Value::Array(_) => Vec::<Self>::unpack(value)?.into(),
            Value::Map(entries) => {
                let entry =
                    |(key, value): &(_, _)| Ok((String::unpack(key)?, Self::unpack(value)?));
                entries.iter().map(entry).collect::<Result<_, String>>()?
            }
            Value::String(_) | Value::Binary(_) | Value::Ext(..) => String::unpack(value)?.into(),
        })
    }
}

/// Seconds from the start of year 1 to the Unix epoch.
const SECONDS_UNTIL_1970: u64 = 62_135_596_800;
