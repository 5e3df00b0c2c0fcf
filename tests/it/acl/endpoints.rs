//! `tests/acl/endpoints.txt`: every endpoint, and what it answers to each kind of token.
//!
//! `UPDATE_EXPECT=1` fills in what differs. `LICTOR_HTTP_ADDR=127.0.0.1:8500` asks a Consul that somebody started with the
//! same token for management, and compares the other half of the cells.

use std::fmt::Write as _;

use fs_err as fs;

use super::{MANAGEMENT, READER, Row, Table, WRITER, agent_with_acls};
use crate::transcript::repository;

/// The columns of the table, and the tokens that they stand for.
const COLUMNS: [(&str, &str); 5] = [
    ("none", ""),
    ("wrong", "99999999-9999-9999-9999-999999999999"),
    ("read", READER),
    ("write", WRITER),
    ("management", MANAGEMENT),
];

#[test]
fn every_endpoint_answers_each_token_as_the_table_says() {
    let given = std::env::var("LICTOR_HTTP_ADDR").ok();
    let own = given.is_none().then(|| agent_with_acls(""));
    let address = match (&given, &own) {
        (Some(given), _) => given.parse().unwrap(),
        (None, own) => own.as_ref().unwrap().http,
    };
    let table = Table::prepare(address);
    let text = &table.text;
    let mut lines = Vec::new();
    for line in text.lines() {
        let Some(row) = Row::parse(line) else {
            lines.push(line.to_owned());
            continue;
        };
        let mut cells = String::new();
        for (place, (column, token)) in COLUMNS.iter().enumerate() {
            let before = row.cells.get(place).copied().unwrap_or("?");
            let cell = if before == "." {
                before.to_owned()
            } else {
                let request = table.request(&row.request.replace("$column", column));
                let (status, body) = request.send(address, &shown(token));
                let is_empty = matches!(body.trim(), "[]" | "null" | "{}");
                let came = format!("{status}{}", if is_empty { "-" } else { "" });
                merge(before, &came, given.is_some())
            };
            let _ = write!(cells, "{cell:10}");
        }
        lines.push(format!("{cells}{}", row.request));
    }
    let came = lines.join("\n") + "\n";
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(Table::path(), came).unwrap();
        return;
    }
    let differing = text.lines().zip(came.lines()).filter(|(wanted, came)| wanted != came);
    let differing: String =
        differing.map(|(wanted, came)| format!("wanted {wanted}\ncame   {came}\n")).collect();
    assert!(differing.is_empty(), "{differing}");
}

/// A cell with what one of the two servers answered now: `ours/theirs`, or one word for both.
fn merge(before: &str, came: &str, is_theirs: bool) -> String {
    let (ours, theirs) = before.split_once('/').unwrap_or((before, before));
    let (ours, theirs) = if is_theirs { (ours, came) } else { (came, theirs) };
    if ours == theirs || theirs == "?" { ours.to_owned() } else { format!("{ours}/{theirs}") }
}

/// The lines of a head that show a token.
fn shown(token: &str) -> String {
    if token.is_empty() { String::new() } else { format!("X-Consul-Token: {token}\r\n") }
}

#[test]
fn the_table_has_every_path_of_the_manual() {
    let text = fs::read_to_string(Table::path()).unwrap();
    let asked: Vec<&str> = text.lines().filter_map(Row::parse).map(|row| row.request).collect();
    let asked = asked.iter().map(|request| request.split(' ').nth(1).unwrap());
    let asked: Vec<&str> = asked.map(|path| path.split('?').next().unwrap()).collect();
    let page = fs::read_to_string(repository().join("src/manual/http-api.md")).unwrap();
    let rows = page.lines().filter(|line| line.starts_with("| `/v1/"));
    let paths = rows.flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2));
    let missing: Vec<&str> = paths
        .filter(|path| !asked.iter().any(|asked| fits(path.split('?').next().unwrap(), asked)))
        .collect();
    assert!(missing.is_empty(), "no line of {} asks {missing:?}", Table::path().display());
}

/// Whether a path is one that the manual means: a segment in capitals stands for any, and at the end for several; `…` stands
/// for whatever follows.
fn fits(pattern: &str, path: &str) -> bool {
    if let Some(start) = pattern.strip_suffix('…') {
        return path.starts_with(start);
    }
    let is_any = |segment: &str| segment.chars().all(|c| c.is_ascii_uppercase());
    let (pattern, path): (Vec<_>, Vec<_>) =
        (pattern.split('/').collect(), path.split('/').collect());
    let is_open = pattern.last().is_some_and(|last| is_any(last)) && pattern.len() < path.len();
    (is_open || pattern.len() == path.len())
        && pattern.iter().zip(&path).all(|(one, other)| {
            one == other || (!one.is_empty() && is_any(one) && !other.is_empty())
        })
}
