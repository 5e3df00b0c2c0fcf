//! Finds the records about one key or service without parsing the others.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashSet};

use lictor_base::model::name::ServiceName;
use lictor_base::model::report::audit::{AuditKind, AuditQuery, AuditRecord, AuditedChange};
use memchr::{memchr, memmem, memrchr};

/// What the records of one segment are about.
#[derive(Default)]
pub(super) struct Targets {
    has_keys: bool,
    services: HashSet<ServiceName>,
}

/// Strings of which the line of each relevant record contains at least one.
pub(super) struct LineSearch {
    needles: Vec<String>,
    /// If set, the needles are in lowercase.
    ignores_case: bool,
}

impl Targets {
    pub(super) fn add(&mut self, record: &AuditRecord) {
        self.has_keys |= record.change.kind == AuditKind::Key;
        self.services.extend(record.change.service.clone());
    }

    /// Returns whether a record may be relevant. `sees_all` is as in [`LineSearch::new`].
    pub(super) fn may_match(&self, query: &AuditQuery, sees_all: bool) -> bool {
        let has_service =
            |name| if sees_all { self.services.contains(name) } else { !self.services.is_empty() };
        (self.has_keys || query.key_prefix.is_none())
            && query.service.as_ref().is_none_or(has_service)
    }
}

impl LineSearch {
    /// Returns `None` if every line is relevant. It uses the names in `query` only if the caller
    /// `sees_all`, because any other caller learns whether a record was hidden from it.
    pub(super) fn new(query: &AuditQuery, sees_all: bool) -> Option<Self> {
        let quote = |text: &str| serde_json::to_string(text).ok();
        let begin_string = |text| Some(quote(text)?.strip_suffix('"')?.to_owned());
        let (needles, ignores_case) = match (&query.key_prefix, &query.service) {
            (Some(prefix), _) if sees_all => {
                (vec![begin_string(prefix)?, quote(AuditedChange::DELETE_TREE)?], false)
            }
            (Some(_), _) => (vec![serde_json::to_string(&AuditKind::Key).ok()?], false),
            (None, Some(service)) if sees_all && service.as_str().is_ascii() => {
                (vec![quote(service.folded())?], true)
            }
            (None, Some(_)) => (vec![r#""Service":"#.to_owned()], false),
            (None, None) => return None,
        };
        Some(Self { needles, ignores_case })
    }

    /// Returns the lines that contain a needle, in their order.
    pub(super) fn find_lines<'a>(
        &self,
        lines: &'a [u8],
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let searched: Cow<'_, [u8]> =
            if self.ignores_case { lines.to_ascii_lowercase().into() } else { lines.into() };
        let matches = self.needles.iter().flat_map(|needle| memmem::find_iter(&searched, needle));
        let find_start = |at| memrchr(b'\n', lines.split_at(at).0).map_or(0, |end| end + 1);
        let starts: BTreeSet<usize> = matches.map(find_start).collect();
        starts.into_iter().map(|start| {
            let rest = lines.split_at(start).1;
            rest.split_at(memchr(b'\n', rest).unwrap_or(rest.len())).0
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lines_with_the_service_are_parsed() {
        let lines = ["Web", "web2", "db", "web"]
            .map(|it| format!(r#"{{"Service":"{it}","Target":"{it}"}}"#));
        let text = lines.join("\n");
        let query = AuditQuery { service: ServiceName::new("WEB").ok(), ..AuditQuery::default() };
        let find = |sees_all| -> Vec<_> {
            LineSearch::new(&query, sees_all).unwrap().find_lines(text.as_bytes()).collect()
        };
        assert_eq!(find(true), [lines[0].as_bytes(), lines[3].as_bytes()]);
        assert_eq!(find(false).len(), 4);
    }
}
