//! Tries an operator's slips on every command that writes: each value as an empty string, a stray
//! argument, and a flag after the arguments.
//!
//! The commands and their flags come from clap's definitions, so a new one is tried without a change
//! here, or fails the test until [`CORRECT_COMMANDS`] has a line for it. A slip must be refused, or
//! write to the same targets as the correct command. `accepted.txt` lists the latter for review.

mod recorder;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

use expect_test::expect_file;
use lictor_cli::{command_tree, is_read_only_command};
use regex::Regex;
use serde_json::{Value, json};

use self::recorder::WriteRecorder;
use crate::harness::{TestAgent, wait_until};

#[test]
fn no_slip_changes_more_than_the_correct_command() {
    let site = Site::start();
    let tree = command_tree();
    let commands = list_writing_commands(&tree, "");
    let mut slip_count = 0;
    let mut accepted = BTreeSet::new();
    let mut errors = Vec::new();
    for (name, command) in &commands {
        let prefix = format!("{name}:");
        let lines = CORRECT_COMMANDS.lines().filter_map(|line| line.strip_prefix(&prefix));
        let lines: Vec<&str> = lines.collect();
        assert!(!lines.is_empty(), "`{name}` needs a line in CORRECT_COMMANDS");
        for line in lines {
            let correct = Arguments::parse(&site.expand(line));
            let expected = site.run(name, &correct.to_words());
            if expected.is_empty() {
                errors.push(format!("`{name}{line}` has no effect"));
            }
            for (label, words) in correct.list_slips(command) {
                slip_count += 1;
                let effects = site.run(name, &words);
                if !effects.is_subset(&expected) {
                    errors.push(format!("`{name}`, {label}: {effects:?} instead of {expected:?}"));
                } else if !effects.is_empty() {
                    accepted.insert(format!("{name}: {label}\n"));
                }
            }
        }
    }
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
    let summary = format!("{} commands, {slip_count} slips. Accepted:\n", commands.len());
    expect_file!["accepted.txt"].assert_eq(&(summary + &String::from_iter(accepted)));
}

/// Returns the visible commands below `command` that write, with their names.
fn list_writing_commands<'a>(
    command: &'a clap::Command,
    name: &str,
) -> Vec<(String, &'a clap::Command)> {
    let mut found = Vec::new();
    for child in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        let name = format!("{name} {}", child.get_name()).trim_start().to_owned();
        if UNTRIED_COMMANDS.contains(&name.as_str()) {
            continue;
        }
        if child.has_subcommands() {
            found.extend(list_writing_commands(child, &name));
        } else if !is_read_only_command(&name) {
            found.push((name, child));
        }
    }
    found
}

/// The arguments of a correct command.
struct Arguments {
    /// Each is `-name` or `-name=value`.
    flags: Vec<String>,
    positionals: Vec<String>,
}

impl Arguments {
    fn parse(line: &str) -> Self {
        let words = line.split_whitespace().map(str::to_owned);
        let (flags, positionals) = words.partition(|word| word.starts_with('-'));
        Self { flags, positionals }
    }

    fn to_words(&self) -> Vec<String> {
        [self.flags.clone(), self.positionals.clone()].concat()
    }

    /// Returns a label and the words of each slip.
    fn list_slips(&self, command: &clap::Command) -> Vec<(String, Vec<String>)> {
        let mut slips = Vec::new();
        let takes_value = |it: &&clap::Arg| it.get_num_args().is_some_and(|n| n.min_values() > 0);
        for name in command.get_arguments().filter(takes_value).filter_map(clap::Arg::get_long) {
            // The connection flags are the same in all commands.
            if command.get_name() != "put" && CONNECTION_FLAGS.contains(&name) {
                continue;
            }
            let mut words = self.to_words();
            words.retain(|word| !word.starts_with(&format!("-{name}=")));
            words.splice(0..0, [format!("-{name}"), String::new()]);
            slips.push((format!("empty -{name}"), words));
        }
        for index in 0..self.positionals.len() {
            let mut words = self.to_words();
            words[self.flags.len() + index].clear();
            slips.push((format!("empty argument {}", index + 1), words));
        }
        // A stray word cannot be told from another item of a list.
        if !LIST_COMMANDS.contains(&command.get_bin_name().unwrap()) {
            slips.push((
                "stray argument".to_owned(),
                [self.to_words(), vec!["stray".to_owned()]].concat(),
            ));
        }
        // After a stray word, each flag of the correct command is misplaced.
        if !self.flags.is_empty() && command.get_name() != "exec" {
            slips.push((
                "stray first word".to_owned(),
                [vec!["stray".to_owned()], self.to_words()].concat(),
            ));
        }
        if !self.positionals.is_empty() {
            let flag = command.get_arguments().find_map(clap::Arg::get_long).unwrap();
            slips.push((
                "misplaced flag".to_owned(),
                [self.to_words(), vec![format!("-{flag}")]].concat(),
            ));
        }
        slips
    }
}

/// An agent with one object of each kind, and the files that the commands read.
struct Site {
    _agent: TestAgent,
    other_cluster: TestAgent,
    recorder: WriteRecorder,
    inputs: tempfile::TempDir,
    binding_rule: String,
    uuid_or_time: Regex,
}

impl Site {
    fn start() -> Self {
        let acls = format!(
            r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
        );
        let agent = TestAgent::dev().args(["-hcl", &acls]).start();
        let put = |path: &str, body: &str| -> Value {
            let response = agent.http_ok("PUT", &format!("/v1/{path}?token={MANAGEMENT}"), body);
            response.parse().unwrap_or_default()
        };
        put("kv/app/color", "green");
        put("kv/app/color", "blue");
        put("agent/service/register", r#"{"Name": "web"}"#);
        put("acl/policy", r#"{"Name": "web"}"#);
        put("acl/role", r#"{"Name": "web"}"#);
        put("acl/token", &format!(r#"{{"AccessorID": "{ACCESSOR}"}}"#));
        let key = rcgen::KeyPair::generate().unwrap().public_key_pem();
        let config = json!({ "JWTValidationPubKeys": [key] });
        put("acl/auth-method", &format!(r#"{{"Name": "sso", "Type": "jwt", "Config": {config}}}"#));
        let rule = put(
            "acl/binding-rule",
            r#"{"AuthMethod": "sso", "BindType": "role", "BindName": "web"}"#,
        );
        wait_until("the node can have sessions", || {
            agent.http("PUT", &format!("/v1/session/create?token={MANAGEMENT}"), b"").0 == 200
        });

        let inputs = tempfile::tempdir().unwrap();
        let recorder = WriteRecorder::start(agent.http, MANAGEMENT);
        fs_err::write(inputs.path().join("web.hcl"), r#"service { name = "web" }"#).unwrap();
        fs_err::create_dir(inputs.path().join("settings")).unwrap();
        fs_err::write(inputs.path().join("settings/size"), "1").unwrap();
        let binding_rule = rule["ID"].as_str().unwrap().to_owned();
        let uuid_or_time = Regex::new("[0-9a-f-]{36}|[0-9][0-9T:-]{13,}").unwrap();
        let site = Self {
            _agent: agent,
            other_cluster: TestAgent::dev().start(),
            recorder,
            inputs,
            binding_rule,
            uuid_or_time,
        };
        for words in [["snapshot", "save", "a.snap"], ["tls", "ca", "create"]] {
            site.run_in(site.inputs.path(), &words);
        }
        site
    }

    fn expand(&self, line: &str) -> String {
        line.replace("$INPUTS", self.inputs.path().to_str().unwrap())
            .replace("$ACCESSOR", ACCESSOR)
            .replace("$RULE", &self.binding_rule)
            .replace("$OTHER_CLUSTER", &self.other_cluster.http.to_string())
    }

    /// Runs a command in an empty directory. Returns its requests that write, and its new files.
    fn run(&self, name: &str, arguments: &[String]) -> BTreeSet<String> {
        let directory = tempfile::tempdir().unwrap();
        let words: Vec<&str> =
            name.split(' ').chain(arguments.iter().map(String::as_str)).collect();
        self.run_in(directory.path(), &words);
        let files = fs_err::read_dir(directory.path()).unwrap();
        let files = files.map(|it| it.unwrap().file_name().into_string().unwrap());
        let effects = self.recorder.take_writes().into_iter().chain(files);
        effects.map(|it| self.uuid_or_time.replace_all(&it, "*").into_owned()).collect()
    }

    fn run_in(&self, directory: &Path, words: &[&str]) {
        let output = Command::new(env!("CARGO_BIN_EXE_lictor"))
            .args(words)
            .current_dir(directory)
            .env_clear()
            .env("PATH", "/bin:/usr/bin")
            .env("CONSUL_HTTP_ADDR", self.recorder.address.to_string())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let code = output.status.code();
        assert!(
            matches!(code, Some(0..=2)),
            "{words:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

/// One or more correct uses of each command that writes.
const CORRECT_COMMANDS: &str = r#"
acl auth-method create: -name=new -type=jwt -config={} -max-token-ttl=1h
acl auth-method delete: -name=sso
acl auth-method update: -name=sso -max-token-ttl=1h
acl binding-rule create: -method=sso -bind-name=web -selector=value.team==web
acl binding-rule delete: -id=$RULE
acl binding-rule update: -id=$RULE -selector=value.team==web
acl bootstrap: $INPUTS/web.hcl
acl policy create: -name=new -rules=acl="read" -valid-datacenter=dc1
acl policy delete: -name=web
acl policy update: -name=web -rules=acl="read"
acl role create: -name=new -policy-name=web
acl role delete: -name=web
acl role update: -name=web -policy-name=web
acl set-agent-token: agent secret
acl token clone: -id=$ACCESSOR
acl token create: -policy-name=web -expires-ttl=1h
acl token delete: -id=$ACCESSOR
acl token update: -id=$ACCESSOR -policy-name=web
dnssec keygen: zone.key
event: -name=deploy -node=n1 -service=web -tag=v1 payload
exec: -node=n1 -service=web -tag=v1 true
failover confirm: -name=pg
failover release: -node=n1 -service=pg
force-leave: n2
import: -from=$OTHER_CLUSTER
invite: -services=web -ttl=1h -uses=1
invite: -revoke=4f1c9a2e4f1c
join: 127.0.0.1:1
keyring: -install=pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=
kv delete: app/color
kv delete: -recurse app/
kv history: -forget app/color
kv history: -forget -recurse app/
kv import: -prefix=copy [{"key":"a"}]
kv put: app/color red
kv put: -cas -modify-index=1 app/color red
kv sync: -delete $INPUTS/settings app/
kv undo: app/color
leave:
lock: -timeout=1s jobs/backup true
login: -method=sso -bearer-token-file=$INPUTS/web.hcl -token-sink-file=token
logout:
maint: -enable -service=web
maint: -enable -node=n1 -service=web -for=1h
maint: -disable -name=web
operator autopilot set-config: -min-quorum=3
operator ca rotate:
operator machine remove: n2
operator raft remove-peer: -address=127.0.0.1:1
operator raft transfer-leader: -id=n2
operator recover: -snapshot=$INPUTS/a.snap data
operator start-over:
reload:
services deregister: -id=web
services deregister: $INPUTS/web.hcl
services register: -name=web -id=web-2 -address=192.0.2.1
services register: $INPUTS/web.hcl
snapshot backup: backups
snapshot restore: $INPUTS/a.snap
snapshot save: a.snap
tls ca create:
tls cert create: -server -ca=$INPUTS/consul-agent-ca.pem -key=$INPUTS/consul-agent-ca-key.pem
"#;

/// These start agents, or write only files that can be generated again.
const UNTRIED_COMMANDS: [&str; 4] = ["agent", "debug", "dev", "man"];

/// The commands that apply to each of any number of arguments.
const LIST_COMMANDS: [&str; 2] = ["lictor join", "lictor operator machine remove"];

const CONNECTION_FLAGS: [&str; 9] = [
    "ca-file",
    "ca-path",
    "client-cert",
    "client-key",
    "http-addr",
    "rpc-addr",
    "tls-server-name",
    "token",
    "token-file",
];

const MANAGEMENT: &str = "11111111-1111-1111-1111-111111111111";

const ACCESSOR: &str = "22222222-2222-2222-2222-222222222222";
