//! README.md and the pages of the manual: what they show is what happens.

use std::collections::BTreeSet;
use std::fs::{File, Permissions};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use fs_err as fs;
use nix::pty::{Winsize, openpty};

use crate::harness::Agent;
use crate::transcript::{console_blocks, repository};

#[test]
fn commands_print_what_the_pages_show() {
    let mut faults = Vec::new();
    for (page, text) in pages() {
        let blocks = console_blocks(&text);
        assert!(!blocks.is_empty() || !page.ends_with("README.md"), "the README shows no command");
        if blocks.is_empty() {
            continue;
        }
        let agent = Agent::dev().args(["-config-dir", "zones/example"]).start();
        let (http, dns) = (agent.http.to_string(), agent.dns.to_string());
        let env = [("CONSUL_HTTP_ADDR", http.as_str()), ("LICTOR_DNS_ADDR", &dns)];
        for block in blocks {
            let fault = block.run(repository(), &env).1;
            if !fault.is_empty() {
                faults.push(format!("{}\n{fault}", page.display()));
            }
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn configurations_on_the_pages_are_valid() {
    let folder = tempfile::tempdir().unwrap();
    // The certificates that the pages speak of, made as the pages say.
    for words in ["tls ca create", "tls cert create -server -dc dc1"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
        let made = command.args(words.split(' ')).current_dir(folder.path()).output().unwrap();
        assert!(made.status.success(), "{words}");
    }
    let certificates = format!("{}/", folder.path().display());
    let mut count = 0;
    for (page, text) in pages() {
        for block in text.split("```hcl\n").skip(1) {
            let (config, _) = block.split_once("```").expect("a fence ends");
            let file = folder.path().join(format!("{count}.hcl"));
            fs::write(&file, config.replace("/etc/lictor/", &certificates)).unwrap();
            // Some have secrets.
            fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
            let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
            let said = command.arg("validate").arg(file).output().unwrap();
            let text = String::from_utf8_lossy(&[said.stdout, said.stderr].concat()).into_owned();
            assert_eq!(text, "Configuration is valid!\n", "{}:\n{config}", page.display());
            count += 1;
        }
    }
    assert!(0 < count, "no page shows a configuration");
}

#[test]
fn links_lead_to_files() {
    let mut faults = Vec::new();
    for (page, text) in pages() {
        let links = text.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
        for (link, _) in links.filter(|(link, _)| !link.contains("://")) {
            let (path, _) = link.split_once('#').unwrap_or((link, ""));
            if !page.parent().unwrap().join(path).exists() {
                faults.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(faults.is_empty(), "these links lead nowhere:\n{}", faults.join("\n"));
}

#[test]
fn a_terminal_gets_a_page_through_the_pager() {
    let shown =
        on_terminal(r#"while IFS= read -r line; do printf '@ %s\n' "$line"; done"#, "xterm");
    assert!(shown.starts_with("@ Which agent a command asks, and as whom\r\n@ ====="), "{shown}");
    let plain = shown.replace("@ ", "");
    for (pager, terminal) in [("", "xterm"), ("cat", "xterm"), ("false", "dumb")] {
        assert_eq!(on_terminal(pager, terminal), plain, "{pager} {terminal}");
    }
}

/// What a terminal of a hundred columns is given by `lictor help connection`.
fn on_terminal(pager: &str, terminal: &str) -> String {
    let size = Winsize { ws_row: 24, ws_col: 100, ws_xpixel: 0, ws_ypixel: 0 };
    let ends = openpty(Some(&size), None).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    command.args(["help", "connection"]).env_remove("COLUMNS");
    command.env("PAGER", pager).env("TERM", terminal).stdin(Stdio::null()).stdout(ends.slave);
    let mut child = command.spawn().unwrap();
    // Its copy of the terminal's end has to be closed, or the other end never hears that all is said.
    drop(command);
    let mut printed = Vec::new();
    // EIO is how a terminal says so (Linux, pty(7)).
    let _ = File::from(ends.master).read_to_end(&mut printed);
    assert!(child.wait().unwrap().success());
    String::from_utf8(printed).unwrap()
}

/// README.md and every page, with their texts.
fn pages() -> Vec<(PathBuf, String)> {
    let manual = repository().join("src/manual");
    let entries = fs::read_dir(manual).unwrap().map(|entry| entry.unwrap().path());
    let is_page = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "md");
    let mut paths: Vec<PathBuf> = entries.filter(is_page).collect();
    paths.sort();
    paths.insert(0, repository().join("README.md"));
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap();
        (path, text)
    };
    paths.into_iter().map(read).collect()
}

#[test]
fn the_page_of_the_api_has_every_path() {
    let page = fs::read_to_string(repository().join("src/manual/http-api.md")).unwrap();
    let shown: BTreeSet<&str> = page.split('`').filter(|word| word.starts_with("/v1/")).collect();
    let mut source = String::new();
    read_all(&repository().join("src/api"), &mut source);
    let is_path = |text: &&str| {
        let letters = |byte: u8| byte.is_ascii_lowercase() || matches!(byte, b'/' | b'-' | b'1');
        text.starts_with("/v1/") && 4 < text.len() && text.bytes().all(letters)
    };
    let paths: BTreeSet<&str> = source.split('"').filter(is_path).collect();
    assert!(100 < paths.len(), "{paths:?}");
    // `/v1/kv/KEY` is the path `/v1/kv/`, and `/v1/acl/…` all paths below it.
    let own = |shown: &str| {
        let end = shown.find(|c: char| c.is_ascii_uppercase() || c == '?').unwrap_or(shown.len());
        shown[..end].to_owned()
    };
    let is_shown = |path: &&&str| {
        shown.iter().any(|shown| match shown.strip_suffix('…') {
            Some(beginning) => path.starts_with(beginning),
            None => own(shown) == **path,
        })
    };
    let missing: Vec<_> = paths.iter().filter(|path| !is_shown(path)).collect();
    let is_there = |shown: &&&str| match shown.strip_suffix('…') {
        Some(beginning) => paths.iter().any(|path| path.starts_with(beginning)),
        None => paths.contains(own(shown).as_str()),
    };
    let gone: Vec<_> = shown.iter().filter(|shown| !is_there(shown)).collect();
    assert!(missing.is_empty() && gone.is_empty(), "missing: {missing:?}\ngone: {gone:?}");
}

/// Adds the text of every source below a folder, tests left out.
fn read_all(folder: &Path, text: &mut String) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.ends_with("tests") || path.ends_with("tests.rs") {
            continue;
        }
        if path.is_dir() {
            read_all(&path, text);
        } else {
            text.push_str(&fs::read_to_string(&path).unwrap());
        }
    }
}
