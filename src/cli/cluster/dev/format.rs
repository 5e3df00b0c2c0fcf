//! Formats the output of `lictor dev`: the status table, example commands and state changes.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use lictor_base::util::terminal::quote_for_shell;

use crate::cluster::dev::cluster_dir::ClusterDir;
use crate::cluster::dev::secure::ClusterSecurity;
use crate::cluster::dev::servers::{AgentRole, ServerReport};
use crate::error::CliError;
use crate::output::table::{render_with_header, row};

/// Formats a table of the agents with their state and addresses.
pub(super) fn format_agent_table(report: &[ServerReport]) -> String {
    let has_many_datacenters = report
        .windows(2)
        .any(|pair| matches!(pair, [before, after] if before.datacenter != after.datacenter));
    let rows = report.iter().map(|server| {
        let pid = server.pid.map_or_default(|pid| pid.to_string());
        let http = server.http.to_string();
        let dns = server.dns.to_string();
        let name = server.name.as_str();
        let datacenter = server.datacenter.as_str();
        let columns = if has_many_datacenters { vec![name, datacenter] } else { vec![name] };
        row(&[&columns[..], &[&format_role(&server.role), &http, &dns, &pid]].concat())
    });
    let columns: &[_] = if has_many_datacenters { &["Server", "DC"] } else { &["Server"] };
    render_with_header(&[columns, &["State", "HTTP", "DNS", "PID"]].concat(), rows)
}

/// Formats example commands to try on a cluster that has just become ready.
pub(super) fn format_example_commands(
    report: &[ServerReport],
    cluster_dir: &ClusterDir,
    dir: Option<&Path>,
) -> String {
    let (Some(first), Some(last)) = (report.first(), report.last()) else { return String::new() };
    let at = |server: &ServerReport| match server.http.to_string().as_str() {
        // This is the default address, so no flag is needed.
        "127.0.0.1:8500" => String::new(),
        address => format!("-http-addr={address} "),
    };
    let dir =
        dir.map_or_default(|dir| format!("-dir={} ", quote_for_shell(&dir.to_string_lossy())));
    let mut lines = vec![
        format!("  lictor kv put {}greeting hello", at(first)),
        format!("  lictor kv get {}greeting", at(last)),
        format!("  lictor dig -dns-addr={} consul.service.consul", last.dns),
        format!("  lictor dev status {dir}").trim_end().to_owned(),
    ];
    if 1 < report.len() {
        lines.push(format!("  lictor dev stop {dir}-kill leader"));
        lines.push(format!("  lictor dev start {dir}").trim_end().to_owned());
    }
    let lines = lines.join("\n");
    let dir_display = cluster_dir.path.display();
    let exports = match (ClusterSecurity::load(cluster_dir), first.http.ip()) {
        (Some(security), IpAddr::V4(address)) => {
            security.format_env_exports(address, first.http.port())
        }
        _ => String::new(),
    };
    format!("Data and logs are in {dir_display}. Try, in another terminal:\n{exports}{lines}")
}

/// Returns a line for each agent whose role changed, omitting the transient states `Leaderless` and
/// `Silent`.
///
/// `leaderless_for` is how long the cluster had no leader.
pub(super) fn describe_role_changes(
    before: &[ServerReport],
    after: &[ServerReport],
    leaderless_for: Duration,
) -> Vec<String> {
    let pairs = before.iter().zip(after).filter(|(before, after)| before.role != after.role);
    let lines = pairs.filter_map(|(_, after)| match &after.role {
        AgentRole::Leader => {
            let seconds = leaderless_for.as_secs_f64();
            Some(format!("{} is the leader, after {seconds:.1} s without a leader", after.name))
        }
        AgentRole::Follower => Some(format!("{} follows", after.name)),
        AgentRole::Client => Some(format!("{} reaches the servers", after.name)),
        AgentRole::Ended(reason) => Some(format!("{} has ended: {reason}", after.name)),
        AgentRole::Leaderless | AgentRole::Silent => None,
    });
    lines.collect()
}

/// Returns the "there is no leader" message. If fewer than a quorum of servers are running, it also
/// includes how many are running and how many are needed.
pub(super) fn describe_no_leader(report: &[ServerReport]) -> String {
    let servers = report.iter().filter(|agent| !agent.is_client);
    let running = servers.clone().filter(|server| server.pid.is_some()).count();
    let all = servers.count();
    let needed = all / 2 + 1;
    if needed <= running {
        return "there is no leader".to_owned();
    }
    format!("there is no leader: {running} of {all} servers are running, but {needed} are needed")
}

/// Builds the error for an agent that exited during startup, with the last lines of its log.
pub(super) fn startup_error(server: &ServerReport) -> CliError {
    let log = fs_err::read(&server.log).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let lines: Vec<&str> = log.lines().collect();
    let last = lines.iter().skip(lines.len().saturating_sub(LOG_LINES)).copied();
    let lines: Vec<&str> = last.collect();
    CliError::Message(format!(
        "{} did not start; its log ends with\n{}",
        server.name,
        lines.join("\n")
    ))
}

fn format_role(role: &AgentRole) -> String {
    match role {
        AgentRole::Leader => "leader".to_owned(),
        AgentRole::Follower => "follower".to_owned(),
        AgentRole::Client => "client".to_owned(),
        AgentRole::Leaderless => "no leader".to_owned(),
        AgentRole::Silent => "no answer".to_owned(),
        AgentRole::Ended(reason) => format!("ended: {reason}"),
    }
}

/// Number of log lines to include in a startup error.
const LOG_LINES: usize = 5;

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use expect_test::expect;

    use super::*;

    const GAP: Duration = Duration::from_millis(620);

    fn server(name: &str, role: AgentRole) -> ServerReport {
        let http = SocketAddr::from(([127, 0, 0, 2], 8500));
        let dns = SocketAddr::from(([127, 0, 0, 2], 8600));
        let name = name.to_owned();
        let log = "s.log".into();
        let datacenter = "dc1".to_owned();
        ServerReport { name, is_client: false, datacenter, http, dns, pid: Some(7), role, log }
    }

    #[test]
    fn only_role_changes_are_reported() {
        let before = [server("s1", AgentRole::Leader), server("s2", AgentRole::Follower)];
        let killed = AgentRole::Ended("signal: killed".to_owned());
        let after = [server("s1", killed), server("s2", AgentRole::Leader)];
        assert_eq!(describe_role_changes(&before, &before, GAP), Vec::<String>::new());
        assert_eq!(
            describe_role_changes(&before, &after, GAP),
            ["s1 has ended: signal: killed", "s2 is the leader, after 0.6 s without a leader"]
        );
        let after = [server("s1", AgentRole::Silent), server("s2", AgentRole::Leaderless)];
        assert_eq!(describe_role_changes(&before, &after, GAP), Vec::<String>::new());
    }

    #[test]
    fn no_leader_message_mentions_lost_quorum() {
        let mut report = ["s1", "s2", "s3"].map(|name| server(name, AgentRole::Leaderless));
        assert_eq!(describe_no_leader(&report), "there is no leader");
        report[0].pid = None;
        assert_eq!(describe_no_leader(&report), "there is no leader");
        report[1].pid = None;
        let text = "there is no leader: 1 of 3 servers are running, but 2 are needed";
        assert_eq!(describe_no_leader(&report), text);
    }

    #[test]
    fn example_commands_name_non_default_addresses() {
        let report = [server("s1", AgentRole::Leader), server("s2", AgentRole::Follower)];
        let cluster_dir = ClusterDir::new(Some(Path::new("/d")));
        expect![[r#"
            Data and logs are in /d. Try, in another terminal:
              lictor kv put -http-addr=127.0.0.2:8500 greeting hello
              lictor kv get -http-addr=127.0.0.2:8500 greeting
              lictor dig -dns-addr=127.0.0.2:8600 consul.service.consul
              lictor dev status -dir=/d
              lictor dev stop -dir=/d -kill leader
              lictor dev start -dir=/d"#]]
        .assert_eq(&format_example_commands(&report, &cluster_dir, Some(Path::new("/d"))));
    }
}
