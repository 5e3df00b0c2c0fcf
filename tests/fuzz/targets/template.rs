//! Fuzzes prepared query templates: a valid template must resolve every name with its prefix or
//! return a descriptive error.

use lictor_base::model::limits::QUERY_TEXT_BYTES_MAX;
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::{PreparedQuery, QueryTemplate, TemplateKind};
use lictor_base::model::time::Now;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::prepared::validate_template;
use lictor_state::catalog::{Catalog, Command, Reply};
use serde_json::json;

/// Splits `bytes` into lines: the template name, its regular expression and the suffix to query.
/// The rest is used as the value of several fields.
pub(crate) fn template(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let mut parts = text.splitn(4, '\n');
    let mut part = || parts.next().unwrap_or_default().to_owned();
    let name = part();
    let regexp = part();
    let suffix = part();
    let text = part();
    let query = json!({"id": ID, "name": name, "service": {
        "service": text, "near": text, "tags": [text, "!x"], "node_meta": {"k": text},
    }});
    let query: PreparedQuery = serde_json::from_value(query).expect("all required fields are set");
    let kind = TemplateKind::NamePrefixMatch;
    let template = QueryTemplate { kind, regexp, remove_empty_tags: true };
    let query = PreparedQuery { template, ..query };
    if let Err(error) = query.validate() {
        return assert!(!error.to_string().is_empty());
    }
    if let Err(error) = validate_template(&query) {
        return assert!(!error.to_string().is_empty());
    }
    let mut catalog = Catalog::default();
    let command = Command::PreparedQueryCreate(Box::new(query));
    let (reply, _) = apply(&mut catalog, Revision(1), Now(0), &command);
    assert_eq!(reply, Reply::Done(Revision(1)));
    assert_eq!(catalog.find_violations(), Vec::<String>::new());
    for asked in [name.clone(), format!("{name}{suffix}"), format!("{name}{suffix}").to_uppercase()]
    {
        match catalog.resolve_prepared_query(&asked) {
            Ok(Some(found)) => {
                let service = &found.query.service;
                let is_short = |text: &String| text.len() <= QUERY_TEXT_BYTES_MAX;
                assert!([&service.service, &service.near].into_iter().all(is_short));
                assert!(service.tags.iter().all(|tag| is_short(tag) && !tag.is_empty()));
                let _ = catalog.matching_instances(&found.filter);
            }
            // An empty or overlong name matches nothing, and uppercasing can change non-ASCII
            // characters.
            Ok(None) => {}
            Err(error) => assert!(!error.to_string().is_empty()),
        }
    }
}

/// ID of the prepared query under test.
const ID: &str = "11111111-1111-1111-1111-111111111111";
