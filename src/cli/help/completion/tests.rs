//! Tests the completion candidates, and that the parser accepts them.

use expect_test::{Expect, expect};

use crate::arguments::rewrite_for_clap;
use crate::command_tree;
use crate::help::completion::find_completion_candidates;

#[test]
fn completes_commands_and_subcommands() {
    check("k", &expect!["keygen keyring kv"]);
    check("kv ", &expect!["get put delete export import sync history undo"]);
    check("kv ex", &expect!["export"]);
    check("nothing ", &expect![""]);
}

#[test]
fn flags_keep_the_typed_number_of_dashes() {
    check("kv get -s", &expect!["-separator -stale"]);
    check("kv get --s", &expect!["--separator --stale"]);
    check("kv get -token -x -st", &expect!["-stale"]);
}

#[test]
fn completes_subcommands_and_flags_of_dev() {
    check("dev ", &expect!["status start stop"]);
    check("dev -s", &expect!["-servers -secure"]);
    check("dev -detach -s", &expect!["-servers -secure"]);
}

#[test]
fn no_flags_are_completed_after_a_positional() {
    check("kv get x -s", &expect![""]);
    check("dig x -tc", &expect!["-tcp"]);
}

#[test]
fn completes_flag_and_argument_values() {
    check("kv get -format ", &expect!["pretty json"]);
    check("kv get -format=j", &expect!["-format=json"]);
    check("completion ", &expect!["bash zsh fish"]);
}

#[test]
fn completes_help_topics() {
    check("help conn", &expect!["connection"]);
    check("help kv im", &expect!["import"]);
}

#[test]
fn every_completed_flag_is_accepted() {
    let tree = command_tree();
    let mut paths = vec![(Vec::new(), &tree)];
    let mut count = 0;
    while let Some((path, command)) = paths.pop() {
        for subcommand in command.get_subcommands() {
            paths.push((
                [path.clone(), vec![subcommand.get_name().to_owned()]].concat(),
                subcommand,
            ));
        }
        if command.has_subcommands() || command.get_name() == "help" {
            continue;
        }
        for [flag, _] in
            find_completion_candidates(&[path.clone(), vec!["-".to_owned()]].concat(), &tree)
        {
            let words = [vec!["lictor".to_owned()], path.clone(), vec![format!("{flag}=1")]];
            let result =
                rewrite_for_clap(words.concat().into_iter().map(Into::into).collect(), &tree);
            assert!(result.is_ok(), "{result:?}");
            count += 1;
        }
    }
    assert!(300 < count, "{count}");
}

fn check(typed: &str, expected: &Expect) {
    let words: Vec<String> = typed.split(' ').map(str::to_owned).collect();
    let candidates = find_completion_candidates(&words, &command_tree());
    let names: Vec<&str> = candidates.iter().map(|[name, _]| name.as_str()).collect();
    expected.assert_eq(&names.join(" "));
}
