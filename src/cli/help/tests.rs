//! Tests the help's command groups, flag spelling and examples.

use crate::arguments::{CommandLine, rewrite_for_clap};
use crate::command_tree;
use crate::help::groups::COMMAND_GROUPS;
use crate::help::{render_command_help, with_single_dashes};

#[test]
fn every_command_is_in_exactly_one_group() {
    let tree = command_tree();
    let visible = tree.get_subcommands().filter(|command| !command.is_hide_set());
    let mut commands: Vec<&str> = visible.map(clap::Command::get_name).collect();
    let mut grouped: Vec<&str> =
        COMMAND_GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
    commands.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, commands);
}

#[test]
fn help_lists_flags_with_one_dash() {
    let tree = command_tree();
    let mut commands = vec![&tree];
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands());
        let help = render_command_help(command);
        assert!(!help.lines().any(|line| line.trim_start().starts_with("--")), "{help}");
    }
}

#[test]
fn only_flags_lose_a_dash() {
    assert_eq!(with_single_dashes("x --from <A> '--to' a--b -- c"), "x -from <A> '-to' a--b -- c");
}

#[test]
fn every_command_has_two_valid_examples() {
    let word = regex::Regex::new(r#""[^"]*"|'[^']*'|\S+"#).unwrap();
    let tree = command_tree();
    let mut commands = vec![&tree];
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()));
        if command.has_subcommands() {
            continue;
        }
        let name = command.get_display_name().unwrap_or_default().replace('-', " ");
        let help = command.get_after_help().map_or_default(ToString::to_string);
        let examples =
            help.lines().filter(|line| line.starts_with("  ") && line.contains("lictor "));
        let examples: Vec<&str> = examples.collect();
        assert_eq!(examples.len(), 2, "{name}: {help}");
        for example in examples {
            // Approximate the shell's word splitting, as far as the examples need it.
            let words = example.split("lictor ").nth(1).unwrap_or_default().split([')', '|', '>']);
            let line = words.take(1).collect::<String>();
            let words =
                word.find_iter(&line).map(|it| it.as_str().trim_matches(['"', '\'']).into());
            let words = std::iter::once("lictor".into()).chain(words).collect();
            let Ok(CommandLine::Run(parsed)) = rewrite_for_clap(words, &tree) else {
                panic!("{example} is refused")
            };
            let parsed = tree.clone().try_get_matches_from(parsed);
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
        }
    }
}
