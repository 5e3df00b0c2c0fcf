//! Tests the rewriting of command lines for clap, and its errors.

use std::ffi::OsString;

use expect_test::{Expect, expect};

use crate::arguments::{CommandLine, rewrite_for_clap};
use crate::command_tree;

#[test]
fn single_dash_becomes_double_dash() {
    check("members -detailed -status alive", &expect!["members --detailed --status=alive"]);
}

#[test]
fn double_dash_flags_are_unchanged() {
    check("members --detailed --status=alive", &expect!["members --detailed --status=alive"]);
}

#[test]
fn value_may_contain_leading_dash_and_equals() {
    check("kv get -separator - -token -a=b x", &expect!["kv get --separator=- --token=-a=b -- x"]);
}

#[test]
fn empty_value_is_preserved() {
    check("kv get -separator= -keys", &expect!["kv get --separator= --keys"]);
}

#[test]
fn first_positional_ends_the_flags() {
    check("kv put -cas key -1", &expect!["kv put --cas -- key -1"]);
}

#[test]
fn a_lone_dash_is_stdin() {
    check("kv put key -", &expect!["kv put -- key -"]);
    check("kv import -", &expect!["kv import -- -"]);
}

#[test]
fn a_flag_after_an_argument_is_refused_unless_two_dashes_precede_it() {
    check(
        "kv put key -cas",
        &expect![
            "1 the flag -cas must come before the other arguments (if it is not meant as a flag, put `--` before the first argument)"
        ],
    );
    check("kv put -- key -cas", &expect!["kv put -- key -cas"]);
    check("lock key ls -n", &expect!["lock -- key ls -n"]);
}

#[test]
fn two_dashes_alone_end_the_flags() {
    check("kv get -stale -- -key", &expect!["kv get --stale -- -key"]);
}

#[test]
fn parent_command_may_take_flags() {
    check("dev", &expect!["dev"]);
    check("dev -servers 5 -- -ui", &expect!["dev --servers=5 -- -ui"]);
    check("dev stop -kill s2", &expect!["dev stop --kill -- s2"]);
}

#[test]
fn switch_can_be_set_to_false() {
    check("kv get -stale -keys=0 -stale=F x", &expect!["kv get -- x"]);
}

#[test]
fn agent_bool_flag_preserves_false() {
    check("agent -dev -ui=false -server=1", &expect!["agent --dev=true --ui=false --server=true"]);
}

#[test]
fn switch_does_not_consume_next_argument() {
    check("kv get -stale false", &expect!["kv get --stale -- false"]);
}

#[test]
fn dig_accepts_dig_syntax_and_flags_anywhere() {
    check(
        "dig @127.0.0.1 -p 8600 web.service.consul SRV +tcp +bufsize=4096 +nodnssec",
        &expect![
            "dig --dns-addr=127.0.0.1 --p=8600 --tcp --bufsize=4096 -- web.service.consul SRV"
        ],
    );
}

#[test]
fn help_is_found_at_every_depth() {
    check("-help", &expect!["Help([])"]);
    check("kv --help", &expect![[r#"Help(["kv"])"#]]);
    check("kv get -stale -h", &expect![[r#"Help(["kv", "get"])"#]]);
}

#[test]
fn help_after_an_argument_is_an_argument() {
    check("kv get x -h", &expect!["kv get -- x -h"]);
}

#[test]
fn the_version_has_three_spellings() {
    check("-v", &expect!["Version"]);
    check("--version", &expect!["Version"]);
    check("version", &expect!["version"]);
}

#[test]
fn missing_command_exits_127() {
    check("", &expect!["127 no command was given"]);
}

#[test]
fn unknown_command_exits_127_and_subcommand_1() {
    check("membrs", &expect!["127 unknown command: membrs (did you mean `members`?)"]);
    check("kv exprot", &expect!["1 unknown command: exprot (did you mean `export`?)"]);
    check("kv", &expect!["1 no command was given"]);
}

#[test]
fn flags_before_the_command_are_rejected() {
    check(
        "-token x kv get y",
        &expect![[r"
            1 Invalid flags before the subcommand: -token
            If these flags are for the subcommand, please put them after the subcommand."]],
    );
    check("kv -token x get y", &expect!["1 unknown command: -token"]);
}

#[test]
fn unknown_flag_suggests_closest_match() {
    check(
        "kv get -recurs x",
        &expect!["1 flag provided but not defined: -recurs (did you mean `-recurse`?)"],
    );
    check("kv get -zzz", &expect!["1 flag provided but not defined: -zzz"]);
    check("kv get -=x", &expect!["1 flag provided but not defined: -"]);
}

#[test]
fn missing_flag_value_is_rejected() {
    check("kv get -token", &expect!["1 flag needs an argument: -token"]);
}

#[test]
fn invalid_boolean_is_rejected() {
    check(
        "kv get -stale=maybe",
        &expect![[r#"1 invalid boolean value "maybe" for -stale: expected true or false"#]],
    );
}

#[test]
fn non_utf8_arguments_pass_through() {
    use std::os::unix::ffi::OsStringExt;
    let bytes = |bytes: &[u8]| OsString::from_vec(bytes.to_vec());
    let command_line = ["lictor", "kv", "put"].map(OsString::from);
    let arguments =
        [command_line.to_vec(), vec![bytes(b"-token=\xFF"), bytes(b"k"), bytes(b"\xFE")]];
    let Ok(CommandLine::Run(rewritten)) = rewrite_for_clap(arguments.concat(), &command_tree())
    else {
        panic!("the command line is valid")
    };
    let rest = [bytes(b"--token=\xFF"), bytes(b"--"), bytes(b"k"), bytes(b"\xFE")];
    assert_eq!(rewritten.get(3..), Some(rest.as_slice()));
}

/// Rewrites a command line and compares the result. It is split at whitespace, so it cannot contain
/// empty arguments.
fn check(command_line: &str, rewritten: &Expect) {
    let arguments = ["lictor"].into_iter().chain(command_line.split_whitespace());
    let line = match rewrite_for_clap(arguments.map(OsString::from).collect(), &command_tree()) {
        Ok(CommandLine::Run(rewritten)) => {
            let command_line: Vec<_> =
                rewritten.iter().skip(1).map(|word| word.to_string_lossy()).collect();
            command_line.join(" ")
        }
        Ok(other) => format!("{other:?}"),
        Err(error) => {
            let hint = error.hint().map_or_default(|hint| format!(" ({hint})"));
            format!("{} {error}{hint}", error.exit_code())
        }
    };
    rewritten.assert_eq(&line);
}
