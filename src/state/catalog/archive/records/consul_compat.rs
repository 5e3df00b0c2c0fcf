//! What Consul checks while it restores a snapshot. It panics where a check fails, so a value that lictor takes and
//! Consul might not goes into a field that Consul ignores. In doubt, the answer here is no.

use std::sync::LazyLock;

use lictor_base::model::meta;
use lictor_base::model::node::Meta;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_base::model::uuid_text::UuidText;
use regex::Regex;
use rmpv::Value;
use serde_json::Value as Json;

use crate::catalog::archive::records::packed::{ConsulCodec, field, map, map_entry};

/// A map with one entry: under Consul's name for it if Consul accepts the value, else with `Lictor` before that name.
pub(super) fn pack_guarded(name: &str, value: &impl ConsulCodec, is_accepted: bool) -> Value {
    let prefix = if is_accepted { "" } else { "Lictor" };
    map([(&format!("{prefix}{name}"), value.pack())])
}

/// Reads what [`pack_guarded`] wrote.
pub(super) fn unpack_guarded<T: ConsulCodec>(map: &Value, name: &str) -> Result<T, String> {
    let lictor_name = format!("Lictor{name}");
    field(map, if map_entry(map, &lictor_name).is_nil() { name } else { &lictor_name })
}

pub(super) fn accepts_node_id(id: &str) -> bool {
    id.is_empty() || UuidText::new(id).is_ok()
}

pub(super) fn accepts_service_meta(meta: &Meta) -> bool {
    meta::parse(meta.clone()).is_ok()
}

/// The types of all other keys were checked when the service was registered.
pub(super) fn accepts_proxy(settings: &Json) -> bool {
    let mut upstreams = settings.get("Upstreams").and_then(Json::as_array).into_iter().flatten();
    settings.get("Config").is_none_or(Json::is_object) && upstreams.all(accepts_proxy)
}

/// Consul compiles a template with Go's libraries. Its texts may have variables and `match`, and its regular expression
/// the syntax that Go and Rust share.
pub(super) fn accepts_prepared_query(query: &PreparedQuery) -> bool {
    let [variable, unportable, count] = &*PATTERNS;
    let service_json = serde_json::to_string(&query.service).unwrap_or_default();
    let regexp = &query.template.regexp;
    // Go limits the product of nested repetitions.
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
