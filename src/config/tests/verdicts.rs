//! Files that people have, and whether Consul and lictor take them.

use std::path::Path;
use std::process::Command;

use fs_err as fs;

use crate::{Sources, judge};

#[test]
fn verdicts_are_those_of_consul_but_for_a_reason() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/config/verdicts.txt");
    let text = fs::read_to_string(file).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let consul = std::env::var_os("CONSUL_PROGRAM");
    let mut cases = 0;
    for case in text.split("\n=== ").skip(1) {
        let (head, document) = case.split_once('\n').unwrap_or((case, ""));
        let (name, verdict) = head.split_once(", ").unwrap();
        let (by_consul, by_lictor) = match verdict.split_once(": ") {
            None if verdict == "both" => (true, true),
            None if verdict == "neither" => (false, false),
            Some(("Consul alone", _)) => (true, false),
            Some(("lictor alone", _)) => (false, true),
            _ => panic!("{name}: `{verdict}` is no verdict"),
        };
        let path = folder.path().join(name);
        fs::write(&path, document).unwrap();
        let judged = judge(&Sources { paths: vec![path.clone()], ..Sources::default() });
        assert_eq!(judged.is_ok(), by_lictor, "{name}: {judged:?}");
        if let Some(consul) = &consul {
            let output = Command::new(consul).arg("validate").arg(&path).output().unwrap();
            assert_eq!(output.status.success(), by_consul, "{name}: {output:?}");
        }
        cases += 1;
    }
    assert!(60 <= cases, "only {cases} files");
}
