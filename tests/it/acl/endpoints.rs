//! Checks the status that every endpoint returns for each kind of token against
//! `tests/fixtures/acl/endpoints.txt`.
//!
//! `UPDATE_EXPECT=1` updates the cells that differ. With `LICTOR_HTTP_ADDR=127.0.0.1:8500`, the
//! test queries a running Consul instead and compares Consul's half of each cell. That Consul must
//! use the same management token.

use std::fmt::Write as _;

use fs_err as fs;

use super::{
    EndpointRow, EndpointTable, MANAGEMENT_TOKEN, READ_TOKEN, WRITE_TOKEN, agent_with_acls,
};
use crate::transcript::repository_root;

/// The name and token of each column of the endpoint table.
const TOKEN_COLUMNS: [(&str, &str); 5] = [
    ("none", ""),
    ("wrong", "99999999-9999-9999-9999-999999999999"),
    ("read", READ_TOKEN),
    ("write", WRITE_TOKEN),
    ("management", MANAGEMENT_TOKEN),
];

#[test]
fn endpoint_status_per_token_matches_table() {
    let external_address = std::env::var("LICTOR_HTTP_ADDR").ok();
    let local_agent = external_address.is_none().then(|| agent_with_acls(""));
    let address = match (&external_address, &local_agent) {
        (Some(external_address), _) => external_address.parse().unwrap(),
        (None, local_agent) => local_agent.as_ref().unwrap().http,
    };
    let table = EndpointTable::load_and_set_up(address);
    let text = &table.text;
    let mut lines = Vec::new();
    for line in text.lines() {
        let Some(row) = EndpointRow::parse(line) else {
            lines.push(line.to_owned());
            continue;
        };
        let mut cells = String::new();
        for (index, (column, token)) in TOKEN_COLUMNS.iter().enumerate() {
            let before = row.cells.get(index).copied().unwrap_or("?");
            let cell = if before == "." {
                before.to_owned()
            } else {
                let request = table.build_request(&row.request.replace("$column", column));
                let (status, body) = request.send(address, &token_header(token));
                let is_empty = matches!(body.trim(), "[]" | "null" | "{}");
                let actual = format!("{status}{}", if is_empty { "-" } else { "" });
                merge_cell(before, &actual, external_address.is_some())
            };
            let _ = write!(cells, "{cell:10}");
        }
        lines.push(format!("{cells}{}", row.request));
    }
    let actual = lines.join("\n") + "\n";
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(EndpointTable::path(), actual).unwrap();
        return;
    }
    let differing =
        text.lines().zip(actual.lines()).filter(|(expected, actual)| expected != actual);
    let differing: String = differing
        .map(|(expected, actual)| format!("expected {expected}\nactual   {actual}\n"))
        .collect();
    assert!(differing.is_empty(), "{differing}");
}

/// Updates lictor's or Consul's half of a table cell. A cell is `lictor/consul`, or a single status
/// if both agree.
fn merge_cell(before: &str, actual: &str, is_consul: bool) -> String {
    let (lictor, consul) = before.split_once('/').unwrap_or((before, before));
    let (lictor, consul) = if is_consul { (lictor, actual) } else { (actual, consul) };
    if lictor == consul || consul == "?" { lictor.to_owned() } else { format!("{lictor}/{consul}") }
}

fn token_header(token: &str) -> String {
    if token.is_empty() { String::new() } else { format!("X-Consul-Token: {token}\r\n") }
}

#[test]
fn table_covers_every_documented_path() {
    let text = fs::read_to_string(EndpointTable::path()).unwrap();
    let requested: Vec<&str> =
        text.lines().filter_map(EndpointRow::parse).map(|row| row.request).collect();
    let requested = requested.iter().map(|request| request.split(' ').nth(1).unwrap());
    let requested: Vec<&str> = requested.map(|path| path.split('?').next().unwrap()).collect();
    let page = fs::read_to_string(repository_root().join("src/manual/http-api.md")).unwrap();
    let rows = page.lines().filter(|line| line.starts_with("| `/v1/"));
    let paths = rows.flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2));
    let missing: Vec<&str> = paths
        .filter(|path| {
            !requested
                .iter()
                .any(|requested| matches_path_pattern(path.split('?').next().unwrap(), requested))
        })
        .collect();
    assert!(missing.is_empty(), "{} has no row for {missing:?}", EndpointTable::path().display());
}

/// Returns whether `path` matches a path pattern from the manual.
///
/// An uppercase segment matches any one segment, or several if it is the last. A trailing `…`
/// matches any suffix.
fn matches_path_pattern(pattern: &str, path: &str) -> bool {
    if let Some(start) = pattern.strip_suffix('…') {
        return path.starts_with(start);
    }
    let is_wildcard = |segment: &str| segment.chars().all(|c| c.is_ascii_uppercase());
    let pattern: Vec<_> = pattern.split('/').collect();
    let path: Vec<_> = path.split('/').collect();
    let is_open =
        pattern.last().is_some_and(|last| is_wildcard(last)) && pattern.len() < path.len();
    (is_open || pattern.len() == path.len())
        && pattern.iter().zip(&path).all(|(one, other)| {
            one == other || (!one.is_empty() && is_wildcard(one) && !other.is_empty())
        })
}
