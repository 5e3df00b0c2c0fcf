//! Tests the conversion of `lictor agent` flags to configuration sources.

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches};
use expect_test::{Expect, expect};
use lictor_config::is_supported_key;

use crate::agent::Flags;
use crate::agent::flag::{FLAGS, FlagEffect};
use crate::arguments::{CommandLine, rewrite_for_clap};
use crate::{Cli, TopCommand, command_tree};

#[test]
fn flag_sets_its_config_key() {
    check(
        "-dev -node n1 -dns-port=0 -http-port -1 -ui",
        &expect![[r#"
            dev
            -node: node_name = n1
            -dns-port: ports.dns = 0
            -http-port: ports.http = -1
            -ui: ui_config.enabled = true
        "#]],
    );
}

/// The help text of a flag that lictor ignores must not claim that the flag does something.
#[test]
fn ignored_flags_are_documented_as_ignored() {
    for flag in FLAGS {
        let FlagEffect::Key(key) = flag.effect else { continue };
        assert_eq!(is_supported_key(key), !flag.help.starts_with("Ignored;"), "-{}", flag.name);
    }
}

#[test]
fn files_and_dirs_keep_their_order() {
    check(
        "-config-file a.json -config-dir d -config-file b -config-format hcl",
        &expect![[r"
            path a.json
            path d
            path b
            format hcl
        "]],
    );
}

#[test]
fn settings_keep_the_order_of_the_command_line() {
    check(
        "-recursor 1.1.1.1 -node a -recursor 9.9.9.9 -node b -server=false",
        &expect![[r"
            -recursor: recursors = 1.1.1.1
            -node: node_name = a
            -recursor: recursors = 9.9.9.9
            -node: node_name = b
            -server: server = false
        "]],
    );
}

#[test]
fn node_meta_sets_entries_of_a_map() {
    check(
        "-node-meta rack:a:1 -node-meta bare",
        &expect![[r"
            -node-meta: node_meta.rack = a:1
            -node-meta: node_meta.bare = 
        "]],
    );
}

#[test]
fn hcl_fragment_is_passed_verbatim() {
    check("-hcl ports{dns=1}", &expect!["fragment ports{dns=1}\n"]);
}

#[test]
fn dev_false_overrides_dev() {
    check("-dev -dev=false", &expect![""]);
}

#[test]
fn flag_names_are_unique() {
    let mut names: Vec<&str> = FLAGS.iter().map(|flag| flag.name).collect();
    names.sort_unstable();
    let count = names.len();
    names.dedup();
    assert_eq!(names.len(), count);
    Cli::command().debug_assert();
}

/// Parses the flags and compares the resulting configuration sources with `expected`.
fn check(command_line: &str, expected: &Expect) {
    let arguments = ["lictor", "agent"].into_iter().chain(command_line.split_whitespace());
    let mut tree = command_tree();
    let Ok(CommandLine::Run(arguments)) =
        rewrite_for_clap(arguments.map(OsString::from).collect(), &tree)
    else {
        panic!("`{command_line}` is not a valid command")
    };
    let matches = tree.try_get_matches_from_mut(arguments).expect("clap accepts the arguments");
    let TopCommand::Agent(flags) =
        Cli::from_arg_matches(&matches).expect("the arguments are complete").command
    else {
        panic!("`{command_line}` is for another command")
    };
    expected.assert_eq(&format_flags(&flags));
}

fn format_flags(flags: &Flags) -> String {
    let sources = &flags.sources;
    let dev = sources.dev.then(|| "dev".to_owned());
    let paths = sources.paths.iter().map(|path| format!("path {}", path.display()));
    let format = flags.format.iter().map(|format| format!("format {format}"));
    let fragments = sources.fragments.iter().map(|text| format!("fragment {text}"));
    let settings =
        sources.flags.iter().map(|set| format!("{}: {} = {}", set.flag, set.key, set.value));
    let lines = dev.into_iter().chain(paths).chain(format).chain(fragments).chain(settings);
    lines.fold(String::new(), |text, line| text + &line + "\n")
}
