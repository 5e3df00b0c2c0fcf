//! Checks that the commands, configurations and links in README.md and the manual are correct.

use std::collections::BTreeSet;
use std::fs::{File, Permissions};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use fs_err as fs;
use nix::pty::{Winsize, openpty};

use crate::harness::TestAgent;
use crate::transcript::{console_blocks, repository_root};

#[test]
fn documented_commands_print_documented_output() {
    let mut errors = Vec::new();
    for (page, text) in manual_pages() {
        let blocks = console_blocks(&text);
        assert!(!blocks.is_empty() || !page.ends_with("README.md"), "the README shows no command");
        if blocks.is_empty() {
            continue;
        }
        let agent = TestAgent::dev().args(["-config-dir", "zones/example"]).start();
        let http = agent.http.to_string();
        let dns = agent.dns.to_string();
        let env = [("CONSUL_HTTP_ADDR", http.as_str()), ("LICTOR_DNS_ADDR", &dns)];
        for block in blocks {
            let error = block.run(repository_root(), &env).1;
            if !error.is_empty() {
                errors.push(format!("{}\n{error}", page.display()));
            }
        }
    }
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
}

#[test]
fn documented_configs_are_valid() {
    let dir = tempfile::tempdir().unwrap();
    // Create the files that the example configurations refer to, using the documented commands.
    fs::create_dir(dir.path().join("zones")).unwrap();
    let zone = "@ 1h SOA ns.example.net. host 1 2h 10m 1w 5m\n@ 1h NS ns.example.net.\n";
    fs::write(dir.path().join("zones/example.test.zone"), zone).unwrap();
    for args in [
        "tls ca create",
        "tls cert create -server -dc dc1",
        "dnssec keygen example.test.key",
        "dnssec keygen example.test.next.key",
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
        let created = command.args(args.split(' ')).current_dir(dir.path()).output().unwrap();
        assert!(created.status.success(), "{args}");
    }
    let certificates = format!("{}/", dir.path().display());
    let mut count = 0;
    for (page, text) in manual_pages() {
        for block in text.split("```hcl\n").skip(1) {
            let (config, _) = block.split_once("```").expect("the code fence is closed");
            let file = dir.path().join(format!("{count}.hcl"));
            fs::write(&file, config.replace("/etc/lictor/", &certificates)).unwrap();
            // Restrict the permissions, because some examples contain secrets.
            fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
            let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
            let output = command.arg("validate").arg(file).output().unwrap();
            let text =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            assert_eq!(text, "Configuration is valid!\n", "{}:\n{config}", page.display());
            count += 1;
        }
    }
    assert!(0 < count, "no page shows a configuration");
}

#[test]
fn relative_links_resolve() {
    let mut errors = Vec::new();
    let map = repository_root().join("tests/README.md");
    let map = (map.clone(), fs::read_to_string(map).unwrap());
    for (page, text) in manual_pages().into_iter().chain([map]) {
        let links = text.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
        for (link, _) in links.filter(|(link, _)| !link.contains("://")) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { page.clone() } else { page.with_file_name(path) };
            let has_anchor =
                || list_anchors(&fs::read_to_string(&target).unwrap()).any(|it| it == anchor);
            if !(target.exists() && (anchor.is_empty() || has_anchor())) {
                errors.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(errors.is_empty(), "broken links:\n{}", errors.join("\n"));
}

/// Returns the anchors that GitHub derives from a page's headings.
fn list_anchors(page: &str) -> impl Iterator<Item = String> {
    page.lines().filter(|line| line.starts_with('#')).map(|heading| {
        let words = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
        words.replace(|it: char| !it.is_alphanumeric() && !"-_".contains(it), "")
    })
}

#[test]
fn help_uses_pager_on_a_terminal() {
    let documented =
        help_on_terminal(r#"while IFS= read -r line; do printf '@ %s\n' "$line"; done"#, "xterm");
    assert!(documented.starts_with("@ Connection options\r\n@ ====="), "{documented}");
    let plain = documented.replace("@ ", "");
    for (pager, terminal) in [("", "xterm"), ("cat", "xterm"), ("false", "dumb")] {
        assert_eq!(help_on_terminal(pager, terminal), plain, "{pager} {terminal}");
    }
}

/// Runs `lictor help connection` on a 100-column pseudoterminal and returns its output.
fn help_on_terminal(pager: &str, terminal: &str) -> String {
    let size = Winsize { ws_row: 24, ws_col: 100, ws_xpixel: 0, ws_ypixel: 0 };
    let pty = openpty(Some(&size), None).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    command.args(["help", "connection"]).env_remove("COLUMNS");
    command.env("PAGER", pager).env("TERM", terminal).stdin(Stdio::null()).stdout(pty.slave);
    let mut child = command.spawn().unwrap();
    // Close the `Command`'s copy of the pty slave, or reading the master would never end.
    drop(command);
    let mut printed = Vec::new();
    // Ignore the error: on Linux, a pty master reports end of output as EIO (pty(7)).
    let _ = File::from(pty.master).read_to_end(&mut printed);
    assert!(child.wait().unwrap().success());
    String::from_utf8(printed).unwrap()
}

/// Returns the path and contents of README.md and of every manual page.
fn manual_pages() -> Vec<(PathBuf, String)> {
    let manual = repository_root().join("src/manual");
    let entries = fs::read_dir(manual).unwrap().map(|entry| entry.unwrap().path());
    let is_page = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "md");
    let mut paths: Vec<PathBuf> = entries.filter(is_page).collect();
    paths.sort();
    paths.insert(0, repository_root().join("README.md"));
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap();
        (path, text)
    };
    paths.into_iter().map(read).collect()
}

#[test]
fn api_page_lists_every_path() {
    let page = fs::read_to_string(repository_root().join("src/manual/http-api.md")).unwrap();
    let documented: BTreeSet<&str> =
        page.split('`').filter(|word| word.starts_with("/v1/")).collect();
    let mut source = String::new();
    append_sources(&repository_root().join("src/api"), &mut source);
    let is_path = |text: &&str| {
        let is_path_byte =
            |byte: u8| byte.is_ascii_lowercase() || matches!(byte, b'/' | b'-' | b'1');
        text.starts_with("/v1/") && 4 < text.len() && text.bytes().all(is_path_byte)
    };
    let paths: BTreeSet<&str> = source.split('"').filter(is_path).collect();
    assert!(100 < paths.len(), "{paths:?}");
    // In the manual, `/v1/kv/KEY` means the route `/v1/kv/`, and `/v1/acl/…` means all routes with
    // that prefix.
    let base_path = |documented: &str| {
        let end = documented
            .find(|c: char| c.is_ascii_uppercase() || c == '?')
            .unwrap_or(documented.len());
        documented[..end].to_owned()
    };
    let is_documented = |path: &&&str| {
        documented.iter().any(|documented| match documented.strip_suffix('…') {
            Some(prefix) => path.starts_with(prefix),
            None => base_path(documented) == **path,
        })
    };
    let missing: Vec<_> = paths.iter().filter(|path| !is_documented(path)).collect();
    let is_implemented = |documented: &&&str| match documented.strip_suffix('…') {
        Some(prefix) => paths.iter().any(|path| path.starts_with(prefix)),
        None => paths.contains(base_path(documented).as_str()),
    };
    let obsolete: Vec<_> =
        documented.iter().filter(|documented| !is_implemented(documented)).collect();
    assert!(
        missing.is_empty() && obsolete.is_empty(),
        "missing: {missing:?}\nobsolete: {obsolete:?}"
    );
}

/// Appends the contents of all files under `dir`, except tests, to `text`.
fn append_sources(dir: &Path, text: &mut String) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.ends_with("tests") || path.ends_with("tests.rs") {
            continue;
        }
        if path.is_dir() {
            append_sources(&path, text);
        } else {
            text.push_str(&fs::read_to_string(&path).unwrap());
        }
    }
}
