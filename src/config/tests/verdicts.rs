//! Tests that lictor and Consul accept the same realistic configuration files, apart from known
//! differences.

use std::path::Path;
use std::process::Command;

use fs_err as fs;

use crate::{ConfigSources, validate};

#[test]
fn validation_matches_consul_except_known_cases() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/config/verdicts.txt");
    let text = fs::read_to_string(file).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let consul_program = std::env::var_os("CONSUL_PROGRAM");
    let mut cases = 0;
    for case in text.split("\n=== ").skip(1) {
        let (head, document) = case.split_once('\n').unwrap_or((case, ""));
        let (name, verdict) = head.split_once(", ").unwrap();
        let (consul_accepts, lictor_accepts) = match verdict.split_once(": ") {
            None if verdict == "both" => (true, true),
            None if verdict == "neither" => (false, false),
            Some(("Consul alone", _)) => (true, false),
            Some(("lictor alone", _)) => (false, true),
            _ => panic!("{name}: unknown verdict `{verdict}`"),
        };
        let path = dir.path().join(name);
        fs::write(&path, document).unwrap();
        let result =
            validate(&ConfigSources { paths: vec![path.clone()], ..ConfigSources::default() });
        assert_eq!(result.is_ok(), lictor_accepts, "{name}: {result:?}");
        if let Some(consul_program) = &consul_program {
            let output = Command::new(consul_program).arg("validate").arg(&path).output().unwrap();
            assert_eq!(output.status.success(), consul_accepts, "{name}: {output:?}");
        }
        cases += 1;
    }
    assert!(60 <= cases, "only {cases} files");
}
