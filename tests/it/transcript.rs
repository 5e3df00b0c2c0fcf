//! Runs transcripts: shell commands, each followed by its expected output.
//!
//! ```text
//! # a comment: at the top, or after a blank line
//! $ lictor kv get nope             a command for sh; a trailing `\` continues the line
//! Error! No key exists at: nope    its stdout and stderr, interleaved
//! ? 1                              its exit code, if not 0
//! ```
//!
//! Blank lines between steps are ignored. Every step runs in the directory that the caller
//! provides, with `lictor` in `PATH`. `CONSUL_*` and `LICTOR_*` variables are removed from the
//! environment, except for those that the caller sets. The transcripts of `cargo test` use only
//! `sh`, coreutils and the scripts in `tests/cli/tools`, which is also in `PATH`.
//!
//! Placeholders match output that differs between runs. Spaces after a placeholder match any number
//! of spaces, to allow for column padding.
//! - `<uuid>`, `<version>`
//! - `<id>`: 8 hex digits
//! - `<n>`: decimal digits
//! - `<address>`: `ip:port`
//! - `<time>`: a timestamp such as `2026-11-23T16:12:50Z`
//! - `<_>`: spaces
//! - `<...>`: any text; on a line by itself, any number of lines
//!
//! `UPDATE_EXPECT=1` (`cargo golden`) writes the actual output to the file. Lines with placeholders
//! are preserved if they still match, and new UUIDs become `<uuid>`.

use std::fmt::Write;
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use expect_test::{Expect, expect};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use regex::Regex;

/// Runs the transcript at `path` and returns its mismatches as an error. With `UPDATE_EXPECT` set,
/// rewrites the file instead.
pub(crate) fn run_transcript_file(path: &Path, env: &[(&str, &str)]) -> Result<(), String> {
    let text = fs_err::read_to_string(path).map_err(|error| error.to_string())?;
    let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
    let transcript = parse_transcript(&text);
    let (actual, errors) = transcript.run(dir.path(), env);
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        return fs_err::write(path, actual).map_err(|error| error.to_string());
    }
    if errors.is_empty() { Ok(()) } else { Err(format!("{}\n{errors}", path.display())) }
}

/// Parses each `console` code block in the Markdown `text` as a transcript. Skips blocks whose
/// fence has a second word, such as `console show`.
pub(crate) fn console_blocks(text: &str) -> Vec<Transcript> {
    let mut blocks = Vec::new();
    let mut block: Option<String> = None;
    for line in text.lines() {
        match (&mut block, line.trim_end()) {
            (None, "```console") => block = Some(String::new()),
            (Some(_), "```") => blocks.extend(block.take().map(|block| parse_transcript(&block))),
            (Some(block), line) => {
                block.push_str(line);
                block.push('\n');
            }
            (None, _) => {}
        }
    }
    blocks
}

/// A sequence of shell commands with their expected output.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Transcript {
    /// The lines before the first step.
    head: Vec<String>,
    steps: Vec<TranscriptStep>,
}

/// One shell command with its expected output and exit code.
#[derive(Debug, Default, PartialEq, Eq)]
struct TranscriptStep {
    /// The command's lines as written, including continuation lines.
    command: Vec<String>,
    /// The expected output, without comments or trailing blank lines.
    expected_lines: Vec<String>,
    exit_code: i32,
    /// The blank lines and comments before the next step.
    tail: Vec<String>,
}

impl Transcript {
    /// Runs every step in `dir`. Returns the transcript with the actual output, and a report of the
    /// mismatches, which is empty if there are none.
    pub(crate) fn run(&self, dir: &Path, env: &[(&str, &str)]) -> (String, String) {
        let mut text: String = self.head.iter().map(|line| format!("{line}\n")).collect();
        let mut errors = String::new();
        for step in &self.steps {
            let (printed, code) = step.run(dir, env);
            let printed: Vec<String> =
                printed.trim_end_matches('\n').lines().map(str::to_owned).collect();
            if !matches_expected(&step.expected_lines, &printed) || step.exit_code != code {
                let command = step.command.join("\n  ");
                let expected = format_lines(&step.expected_lines);
                let got = format_lines(&printed);
                let codes = (step.exit_code, code);
                writeln!(
                    errors,
                    "$ {command}\n  expected, exit {}:\n    {expected}\n  got, exit {}:\n    {got}",
                    codes.0, codes.1
                )
                .expect("writing to a String cannot fail");
            }
            step.render(&printed, code, &mut text);
        }
        (text, errors)
    }
}

impl TranscriptStep {
    /// Runs the command and returns its output and exit code, or -1 if it was killed by a signal.
    fn run(&self, dir: &Path, env: &[(&str, &str)]) -> (String, i32) {
        let binary = PathBuf::from(env!("CARGO_BIN_EXE_lictor"));
        let binaries = binary.parent().expect("the binary has a parent directory").display();
        let path = std::env::var("PATH").unwrap_or_default();
        let tools = repository_root().join("tests/cli/tools");
        let script = format!("exec 2>&1\n{}", self.command.join("\n"));
        let mut command = Command::new("sh");
        command.args(["-c", &script]).current_dir(dir);
        for (name, _) in std::env::vars_os() {
            let name = name.to_string_lossy();
            if name.starts_with("CONSUL_") || name.starts_with("LICTOR_") {
                command.env_remove(name.as_ref());
            }
        }
        command
            .env("PATH", format!("{binaries}:{}:{path}", tools.display()))
            .envs(env.iter().copied());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).process_group(0);
        let mut child = command.spawn().expect("sh starts");
        let group = Pid::from_raw(i32::try_from(child.id()).expect("a PID fits in an i32"));
        let mut stdout = child.stdout.take().expect("stdout is piped");
        let (sender, receiver) = mpsc::channel();
        let reader = std::thread::spawn(move || {
            let mut bytes = Vec::new();
            let _ = stdout.read_to_end(&mut bytes);
            // Ignore the error: the receiver stops waiting after the timeout.
            let _ = sender.send(());
            bytes
        });
        let is_timed_out = receiver.recv_timeout(STEP_TIMEOUT).is_err();
        if is_timed_out {
            let _ = killpg(group, Signal::SIGKILL);
        }
        let status = child.wait().expect("a child can be waited for");
        let bytes = reader.join().expect("the reader does not panic");
        let mut printed = String::from_utf8_lossy(&bytes).into_owned();
        if is_timed_out {
            let _ = write!(printed, "\n[killed after {STEP_TIMEOUT:?}]");
        }
        (printed, status.code().unwrap_or(-1))
    }

    /// Appends the step to `text` with its actual output. Expected lines that still match are
    /// preserved, to keep their placeholders.
    fn render(&self, printed: &[String], code: i32, text: &mut String) {
        let first = self.command.first().map_or_default(String::as_str);
        let mut lines = vec![format!("$ {first}")];
        lines.extend(self.command.iter().skip(1).cloned());
        if matches_expected(&self.expected_lines, printed) {
            lines.extend(self.expected_lines.iter().cloned());
        } else {
            lines.extend(printed.iter().map(|line| {
                let matching =
                    self.expected_lines.iter().find(|old| placeholder_regex(old).is_match(line));
                matching.cloned().unwrap_or_else(|| redact_uuids(line))
            }));
        }
        if code != 0 {
            lines.push(format!("? {code}"));
        }
        lines.extend(self.tail.iter().cloned());
        for line in lines {
            text.push_str(&line);
            text.push('\n');
        }
    }
}

/// Joins `lines` with the indentation used in mismatch reports.
fn format_lines(lines: &[String]) -> String {
    if lines.is_empty() { "(nothing)".to_owned() } else { lines.join("\n    ") }
}

fn parse_transcript(text: &str) -> Transcript {
    let mut transcript = Transcript::default();
    let mut is_continued = false;
    for line in text.lines() {
        let Some(step) = transcript.steps.last_mut() else {
            match line.strip_prefix("$ ") {
                Some(command) => transcript.steps.push(TranscriptStep::from_command(command)),
                None => transcript.head.push(line.to_owned()),
            }
            is_continued = line.ends_with('\\');
            continue;
        };
        if is_continued {
            step.command.push(line.to_owned());
            is_continued = line.ends_with('\\');
            continue;
        }
        if let Some(command) = line.strip_prefix("$ ") {
            transcript.steps.push(TranscriptStep::from_command(command));
            is_continued = line.ends_with('\\');
        } else if let Some(code) = line.strip_prefix("? ").and_then(|code| code.parse().ok()) {
            step.exit_code = code;
        } else if line.is_empty() || (line.starts_with('#') && !step.tail.is_empty()) {
            step.tail.push(line.to_owned());
        } else {
            // Blank lines followed by more output are part of the expected output.
            step.expected_lines.append(&mut step.tail);
            step.expected_lines.push(line.to_owned());
        }
    }
    transcript
}

impl TranscriptStep {
    fn from_command(command: &str) -> Self {
        Self { command: vec![command.to_owned()], ..Self::default() }
    }
}

/// Returns whether `printed` matches `expected`, which may contain placeholders.
fn matches_expected(expected: &[String], printed: &[String]) -> bool {
    match expected.split_first() {
        None => printed.is_empty(),
        Some((line, rest)) if line == "<...>" => {
            (0..=printed.len()).any(|skipped| matches_expected(rest, &printed[skipped..]))
        }
        Some((line, rest)) => printed.split_first().is_some_and(|(first, others)| {
            placeholder_regex(line).is_match(first) && matches_expected(rest, others)
        }),
    }
}

/// Compiles an expected line with placeholders into a regular expression.
fn placeholder_regex(line: &str) -> Regex {
    let mut text = regex::escape(line);
    for (placeholder, pattern) in PLACEHOLDERS {
        let placeholder = regex::escape(placeholder);
        while text.contains(&format!("{placeholder}  ")) {
            text = text.replace(&format!("{placeholder}  "), &format!("{placeholder} "));
        }
        text = text.replace(&format!("{placeholder} "), &format!("{pattern} +"));
        text = text.replace(&placeholder, pattern);
    }
    Regex::new(&format!("^{text}$")).expect("an escaped line with known patterns is a valid regex")
}

/// Replaces UUIDs with `<uuid>`, because they differ in every run.
fn redact_uuids(line: &str) -> String {
    let uuid = Regex::new(UUID_PATTERN).expect("the regex is valid");
    uuid.replace_all(line, "<uuid>").into_owned()
}

pub(crate) fn repository_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

#[test]
fn passing_transcript_round_trips() {
    check(
        "# head\n$ echo a; exit 3\na\n? 3\n\n# next\n$ printf 'x\\n\\ny\\n'\nx\n\ny\n",
        &expect![""],
    );
}

#[test]
fn output_and_exit_code_mismatches_are_reported() {
    check(
        "$ echo b; exit 4\na\n",
        &expect![[r"
            $ echo b; exit 4
              expected, exit 0:
                a
              got, exit 4:
                b
        "]],
    );
}

#[test]
fn unexpected_output_is_a_mismatch() {
    check(
        "$ echo surprise >&2\n",
        &expect![[r#"
            $ echo surprise >&2
              expected, exit 0:
                (nothing)
              got, exit 0:
                surprise
        "#]],
    );
}

#[test]
fn placeholders_match_only_their_patterns() {
    let output = "node 0a1b2c3d at 127.0.0.1:8301   is 5 old";
    for (line, is_match) in [
        ("node <id> at <address> is <n> old", true),
        ("node <id> at <address>        is <n> old", true),
        ("node <n> at <address> is <n> old", false),
        ("node <...> old", true),
        ("node <...> young", false),
        ("node <id> at <address> is <n> ol.", false),
    ] {
        assert_eq!(placeholder_regex(line).is_match(output), is_match, "{line}");
    }
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
    assert!(matches_expected(&lines("a\n<...>\nz"), &lines("a\nb\nc\nz")));
    assert!(!matches_expected(&lines("a\n<...>\nz"), &lines("a\nb\nc")));
}

#[test]
fn update_keeps_placeholders_and_redacts_uuids() {
    let text = "$ echo n1 7; echo 6678a70d-c5a0-bf71-3cfb-2141a1b92345; exit 1\nn1 <n>\nold\n";
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (actual, _) = parse_transcript(text).run(dir.path(), &[]);
    let expected =
        "$ echo n1 7; echo 6678a70d-c5a0-bf71-3cfb-2141a1b92345; exit 1\nn1 <n>\n<uuid>\n? 1\n";
    assert_eq!(actual, expected);
}

#[test]
fn only_plain_console_fences_are_run() {
    let text = "# T\n```console\n$ true\n```\n```sh\n$ false\n```\n```console show\n$ false\n```\n\
                ```console\n$ echo a \\\n  b\na b\n```\n";
    let blocks = console_blocks(text);
    assert_eq!(blocks.len(), 2);
    for block in blocks {
        assert_eq!(block.run(repository_root(), &[]).1, "");
    }
}

/// Runs the transcript `text` and asserts that its mismatch report equals `errors`.
fn check(text: &str, errors: &Expect) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (actual, differences) = parse_transcript(text).run(dir.path(), &[]);
    if differences.is_empty() {
        assert_eq!(actual, text);
    }
    errors.assert_eq(&differences);
}

/// The time limit for one command, which allows for the retries of `dig`.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

const UUID_PATTERN: &str = "[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}";

/// Each placeholder with the regular expression that it matches.
const PLACEHOLDERS: &[(&str, &str)] = &[
    ("<uuid>", UUID_PATTERN),
    ("<id>", "[0-9a-f]{8}"),
    ("<n>", "[0-9]+"),
    ("<version>", r"[0-9]+\.[0-9]+\.[0-9]+[^ ]*"),
    ("<address>", r"[0-9a-f.:\[\]]+:[0-9]+"),
    ("<time>", r"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}Z"),
    ("<_>", " +"),
    ("<...>", ".*"),
];
