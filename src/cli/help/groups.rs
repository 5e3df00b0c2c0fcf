//! Groups the top-level commands under headings, which clap supports only for flags.

/// Replaces the alphabetical command list in the root command's help with a grouped one.
pub(crate) fn with_command_groups(root: clap::Command) -> clap::Command {
    let names = COMMAND_GROUPS.iter().flat_map(|(_, names)| names.iter());
    let width = names.map(|name| name.len()).max().unwrap_or_default();
    let mut lines = vec!["{about}\n\n{usage-heading} {usage}".to_owned()];
    for (heading, names) in COMMAND_GROUPS {
        lines.push(format!("\n{heading}:"));
        for name in *names {
            let about = root.find_subcommand(name).and_then(clap::Command::get_about);
            let about = about.map_or_default(ToString::to_string);
            lines.push(format!("  {name:width$}  {about}"));
        }
    }
    root.help_template(lines.join("\n") + "{after-help}")
}

/// The headings of `lictor help` and their commands, in display order.
pub(super) const COMMAND_GROUPS: &[(&str, &[&str])] = &[
    ("Run an agent", &["agent", "dev", "validate", "plan", "reload", "leave"]),
    (
        "Inspect and troubleshoot",
        &["status", "members", "catalog", "dig", "resolver", "monitor", "info", "rtt", "debug"],
    ),
    ("Services and keys", &["services", "maint", "failover", "kv"]),
    ("Coordination", &["watch", "lock", "event", "exec"]),
    (
        "Security",
        &["invite", "acl", "audit", "login", "logout", "tls", "keygen", "keyring", "dnssec"],
    ),
    ("Cluster operations", &["join", "force-leave", "operator", "snapshot"]),
    ("Migration from Consul", &["import", "compare"]),
    ("Help", &["help", "man", "completion", "version"]),
];
