//! Lists the host names that belong to this machine or this agent.

use lictor_api::request::rebinding::TrustedHosts;
use lictor_base::model::name::NodeName;
use lictor_config::Config;

/// Returns the machine's host names, the node's name, the agent's domains and the configured names.
pub(crate) fn list_trusted_hosts(config: &Config) -> TrustedHosts {
    let host_name = nix::unistd::gethostname().unwrap_or_default();
    let host_name = host_name.to_string_lossy();
    let hosts_file = fs_err::read("/etc/hosts").unwrap_or_default();
    let hosts_file = String::from_utf8_lossy(&hosts_file);
    let mut names = find_aliases(&hosts_file, &host_name);
    names.push(&host_name);
    names.extend(config.node_name.as_ref().map(NodeName::as_str));

    let normalize = |name: &str| name.trim_matches('.').to_ascii_lowercase();
    let mut patterns: Vec<String> = names.into_iter().map(normalize).collect();
    for domain in std::iter::once(&config.domain).chain(&config.alt_domain) {
        patterns.push(format!("*.{}", normalize(domain)));
    }
    patterns.extend(config.http.allowed_hosts.iter().cloned());
    TrustedHosts { patterns }
}

/// Returns the names that share a line of a hosts file with `host_name`, such as its fully
/// qualified form.
fn find_aliases<'a>(hosts_file: &'a str, host_name: &str) -> Vec<&'a str> {
    let mut aliases = Vec::new();
    for line in hosts_file.lines() {
        let names = line.split('#').next().unwrap_or_default().split_whitespace().skip(1);
        if names.clone().any(|name| name.eq_ignore_ascii_case(host_name)) {
            aliases.extend(names);
        }
    }
    aliases
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lines_of_the_host_name_supply_aliases() {
        let hosts = "127.0.0.1 localhost ads.example # web1\r\n127.0.1.1\tweb1.corp.example WEB1\n";
        assert_eq!(find_aliases(hosts, "web1"), ["web1.corp.example", "WEB1"]);
    }
}
