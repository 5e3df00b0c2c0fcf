//! Predicts which values Consul accepts when it restores a snapshot written by lictor.
//!
//! Consul panics on a value that it considers invalid, so such a value is written to a field with
//! the prefix `Lictor`, which Consul ignores. The `accepts_…` functions return `false` if in doubt.

use std::sync::LazyLock;

use lictor_base::model::meta;
use lictor_base::model::node::Meta;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_base::model::uuid_text::UuidText;
use regex::Regex;
use rmpv::Value;
use serde_json::Value as Json;

use crate::catalog::archive::records::packed::{ConsulCodec, field, map, map_entry};

/// Encodes `value` as a single-entry map. The key is `name` if Consul accepts the value. Otherwise
/// it is `Lictor{name}`, which Consul ignores.
pub(super) fn pack_under_consul_or_lictor_key(
    name: &str,
    value: &impl ConsulCodec,
    is_accepted: bool,
) -> Value {
    let prefix = if is_accepted { "" } else { "Lictor" };
    map([(&format!("{prefix}{name}"), value.pack())])
}

/// Unpacks the map entry `Lictor{name}`, which holds a value that Consul would reject, or else the
/// entry `name`.
pub(super) fn unpack_from_lictor_or_consul_key<T: ConsulCodec>(
    map: &Value,
    name: &str,
) -> Result<T, String> {
    let lictor_name = format!("Lictor{name}");
    field(map, if map_entry(map, &lictor_name).is_nil() { name } else { &lictor_name })
}

pub(super) fn consul_accepts_node_id(id: &str) -> bool {
    id.is_empty() || UuidText::new(id).is_ok()
}

pub(super) fn consul_accepts_service_meta(meta: &Meta) -> bool {
    meta::parse(meta.clone()).is_ok()
}

/// Returns whether Consul can restore a service's `Proxy` settings: the `Config` of the proxy and
/// of each upstream must be a JSON object. The other fields were type-checked at registration.
pub(super) fn consul_accepts_proxy_settings(settings: &Json) -> bool {
    let mut upstreams = settings.get("Upstreams").and_then(Json::as_array).into_iter().flatten();
    settings.get("Config").is_none_or(Json::is_object)
        && upstreams.all(consul_accepts_proxy_settings)
}

/// Returns whether Consul can compile a prepared query's template. That is assumed only if every
/// `${…}` is a plain variable or `match(n)`, and the regular expression uses only syntax common to
/// Go and Rust.
pub(super) fn consul_accepts_prepared_query(query: &PreparedQuery) -> bool {
    let [variable, unportable, count] = &*PATTERNS;
    let service_json = serde_json::to_string(&query.service).unwrap_or_default();
    let regexp = &query.template.regexp;
    // Go rejects a regular expression if its nested repetition counts multiply to more than
    // `GO_REPEATS_MAX`. To be safe, multiply all counts, nested or not.
    let counts = count.captures_iter(regexp).filter_map(|found| found.get(1));
    let counts = counts.map(|digits| digits.as_str().parse().unwrap_or(u64::MAX).max(1));
    !query.is_template()
        || (!variable.replace_all(&service_json, "").contains("${")
            && !unportable.is_match(regexp)
            && counts.fold(1, u64::saturating_mul) <= GO_REPEATS_MAX)
}

#[expect(clippy::expect_used, reason = "the patterns are constants")]
static PATTERNS: LazyLock<[Regex; 3]> = LazyLock::new(|| {
    let variable = r"\$\{(name\.(full|prefix|suffix)|agent\.segment|match\([0-9]\))\}";
    let unportable = r"(?x)
        \(\?([^:i]|i[^):])                  # named groups, and flags other than i
      | \\[[:alnum:]&&[^dDwWsSbAz]]         # rare escapes
      | [*+?}][*+{] | [*+?}]\?\?            # a repetition of a repetition
      | \[[^\]]*\[ | --                     # operations on classes";
    [variable, unportable, r"([0-9]+),?\}"].map(|pattern| Regex::new(pattern).expect("it is valid"))
});

const GO_REPEATS_MAX: u64 = 1_000;
