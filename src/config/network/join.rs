//! Reads the settings for joining the LAN and WAN gossip pools.

use std::borrow::Cow;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

use crate::build::set_if_some;
use crate::error::ConfigError;
use crate::network::join_provider::{JoinProvider, strip_exec_prefix};
use crate::network::{render_template_or_report_error, template};
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

/// Settings for joining one gossip pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinSettings {
    /// Agents to join once at startup. Startup fails if none of them responds.
    pub start_join: Vec<SeedAddress>,
    /// Agents to join, retrying until one responds.
    pub retry_join: Vec<SeedAddress>,
    /// The `exec=` and `provider=` entries of `retry_join`, which discover further agents.
    pub providers: Vec<JoinProvider>,
    /// The networks that members may join from. Empty means all networks.
    pub allowed_cidrs: Vec<IpNet>,
    /// Delay between join attempts.
    pub retry_interval: Duration,
    /// Number of join attempts before the agent gives up and exits; 0 means unlimited.
    pub retry_max: u64,
    /// Whether the agent rejoins its previous peers when restarted after a leave.
    pub rejoin_after_leave: bool,
    /// How long a failed member is remembered and may reconnect.
    pub reconnect_timeout: Duration,
}

impl JoinSettings {
    #[must_use]
    pub fn has_no_join_addresses(&self) -> bool {
        self.start_join.is_empty() && self.retry_join.is_empty() && self.providers.is_empty()
    }

    /// Returns the addresses and providers of `retry_join`, without credentials.
    #[must_use]
    pub fn retry_join_entries(&self) -> Vec<String> {
        let addresses = self.retry_join.iter().map(ToString::to_string);
        addresses.chain(self.providers.iter().map(ToString::to_string)).collect()
    }
}

/// The address of an agent to join. Without a `port`, the agent tries its own gossip port and then
/// the default one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeedAddress {
    /// A host name, or an IP address without brackets.
    pub host: String,
    pub port: Option<u16>,
}

impl Default for JoinSettings {
    fn default() -> Self {
        Self {
            start_join: Vec::new(),
            retry_join: Vec::new(),
            providers: Vec::new(),
            allowed_cidrs: Vec::new(),
            retry_interval: Duration::from_secs(30),
            retry_max: 0,
            rejoin_after_leave: false,
            reconnect_timeout: RECONNECT_DEFAULT,
        }
    }
}

impl fmt::Display for SeedAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            None => out.write_str(&self.host),
            Some(port) if self.host.contains(':') => write!(out, "[{}]:{port}", self.host),
            Some(port) => write!(out, "{}:{port}", self.host),
        }
    }
}

impl SeedAddress {
    /// Parses `host`, `host:port`, `::1`, `[::1]` or `[::1]:port`.
    ///
    /// # Errors
    /// Returns a message if the address is malformed or is an `exec=` or `provider=` entry.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.contains('=') {
            // The message does not quote the entry, which may contain credentials.
            return Err(PROVIDER_NOT_ALLOWED.to_owned());
        }
        let invalid = || format!("`{text}` is neither `host` nor `host:port`");
        let without_port = |host: &str| Self { host: host.to_owned(), port: None };
        if text.parse::<IpAddr>().is_ok() {
            return Ok(without_port(text));
        }
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => {
                let (host, port) = rest.split_once(']').ok_or_else(invalid)?;
                if !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()) {
                    return Err(invalid());
                }
                (
                    host,
                    if port.is_empty() {
                        None
                    } else {
                        Some(port.strip_prefix(':').ok_or_else(invalid)?)
                    },
                )
            }
            None => match text.split_once(':') {
                Some((host, port)) => (host, Some(port)),
                None => (text, None),
            },
        };
        let is_name = |host: &str| {
            !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || "/@\"'[]".contains(c))
        };
        if !host.contains(':') && !is_name(host) {
            return Err(invalid());
        }
        let port = port.map(|port| match port.parse::<u16>() {
            Ok(port) if port != 0 => Ok(port),
            _ => Err(format!("`{text}`: `{port}` is not a valid port")),
        });
        Ok(Self { host: host.to_owned(), port: port.transpose()? })
    }
}

/// Reads the LAN join settings. If `is_lenient` is set, an invalid join address causes a warning
/// instead of an error.
pub(crate) fn read_lan_join_settings(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    is_lenient: bool,
) -> JoinSettings {
    read_pool_join_settings(diagnostics, root, &LAN_KEYS, is_lenient)
}

/// Reads the WAN join settings. Invalid addresses are only warnings, because the local datacenter
/// works without the others.
pub(crate) fn read_wan_join_settings(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> JoinSettings {
    read_pool_join_settings(diagnostics, root, &WAN_KEYS, true)
}

/// Reads the networks that members may join from. An empty list allows all networks.
fn read_allowed_cidrs(diagnostics: &mut Diagnostics, root: &ConfigValue, key: &str) -> Vec<IpNet> {
    let mut networks = Vec::new();
    for item in read::get_list(root, key) {
        let text = read::as_str(item).unwrap_or_default().trim();
        match text.parse() {
            Ok(network) => networks.push(network),
            Err(_) => {
                let text = format!("`{key}`: `{text}` is not a network such as `10.0.0.0/8`");
                diagnostics.report(ConfigError::at(&item.location, text), "");
            }
        }
    }
    networks
}

/// The names of the configuration keys for one gossip pool.
struct JoinKeyNames {
    start: &'static str,
    retry: &'static str,
    interval: &'static str,
    attempts: &'static str,
    allowed: &'static str,
    reconnect: &'static str,
}

fn read_pool_join_settings(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    keys: &JoinKeyNames,
    is_lenient: bool,
) -> JoinSettings {
    let mut providers = Vec::new();
    let mut join = JoinSettings {
        start_join: read_join_addresses(diagnostics, root, keys.start, is_lenient, None),
        retry_join: read_join_addresses(
            diagnostics,
            root,
            keys.retry,
            is_lenient,
            Some(&mut providers),
        ),
        providers,
        allowed_cidrs: read_allowed_cidrs(diagnostics, root, keys.allowed),
        ..JoinSettings::default()
    };
    set_if_some(
        &mut join.retry_interval,
        read::get_duration(root, keys.interval).filter(|d| !d.is_zero()),
    );
    let attempts = if is_lenient {
        read::get_integer(root, keys.attempts)
    } else {
        read::get_integer_in_range(diagnostics, root, keys.attempts, 0..=i64::MAX)
    };
    set_if_some(&mut join.retry_max, attempts.and_then(|attempts| u64::try_from(attempts).ok()));
    set_if_some(&mut join.rejoin_after_leave, read::get_bool(root, "rejoin_after_leave"));
    if let Some(time) = read::get_duration(root, keys.reconnect) {
        if time < RECONNECT_MIN {
            let text = format!(
                "`{}` is raised to the minimum of 8h, so that agents can reconnect after being down overnight",
                keys.reconnect
            );
            diagnostics.warn(read::key_location(root, keys.reconnect), text);
        }
        join.reconnect_timeout = time.max(RECONNECT_MIN);
    }
    join
}

/// Reads the addresses of the agents to join from `key`, such as `retry_join`.
///
/// An invalid address is an error, or only a warning if `is_lenient` is set because the agent can
/// work without joining. `exec=` and `provider=` entries are added to `providers`, and are invalid
/// if it is `None`.
fn read_join_addresses(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    key: &str,
    is_lenient: bool,
    mut providers: Option<&mut Vec<JoinProvider>>,
) -> Vec<SeedAddress> {
    let mut seeds = Vec::new();
    for item in read::get_list(root, key) {
        let text = read::as_str(item).unwrap_or_default();
        // Braces in a program's arguments are not an address template.
        let is_exec = strip_exec_prefix(text).is_some();
        if is_lenient
            && !is_exec
            && template::is_template(text)
            && template::render_template(text, diagnostics.interfaces())
                .is_ok_and(|text| text.trim().is_empty())
        {
            diagnostics.warn(
                &item.location,
                format!("`{key}`: `{text}` yields no address and is ignored"),
            );
            continue;
        }
        let rendered = if is_exec {
            Some(Cow::Borrowed(text))
        } else {
            render_template_or_report_error(diagnostics, &item.location, key, text)
        };
        let Some(text) = rendered else { continue };
        let mut errors = Vec::new();
        match (text.contains('='), providers.as_deref_mut()) {
            (true, Some(providers)) => match JoinProvider::parse(&text) {
                Ok(provider) => providers.push(provider),
                Err(reason) => errors.push(reason),
            },
            (true, None) => errors.push(PROVIDER_NOT_ALLOWED.to_owned()),
            // A string may contain several addresses, for example from a template.
            (false, _) => {
                for word in text.split_whitespace() {
                    match SeedAddress::parse(word) {
                        Ok(seed) => seeds.push(seed),
                        Err(reason) => errors.push(reason),
                    }
                }
            }
        }
        for reason in errors {
            let message = format!("`{key}`: {reason}");
            if is_lenient {
                diagnostics.warn(&item.location, message);
            } else {
                diagnostics.report(ConfigError::at(&item.location, message), "");
            }
        }
    }
    seeds
}

const PROVIDER_NOT_ALLOWED: &str =
    "`exec` and `provider` entries are accepted only in `retry_join` and `retry_join_wan`";

const LAN_KEYS: JoinKeyNames = JoinKeyNames {
    start: "start_join",
    retry: "retry_join",
    interval: "retry_interval",
    attempts: "retry_max",
    allowed: "serf_lan_allowed_cidrs",
    reconnect: "reconnect_timeout",
};

const WAN_KEYS: JoinKeyNames = JoinKeyNames {
    start: "start_join_wan",
    retry: "retry_join_wan",
    interval: "retry_interval_wan",
    attempts: "retry_max_wan",
    allowed: "serf_wan_allowed_cidrs",
    reconnect: "reconnect_timeout_wan",
};

/// Consul's default for how long a failed member is remembered.
const RECONNECT_DEFAULT: Duration = Duration::from_hours(72);

/// The minimum `reconnect_timeout`.
const RECONNECT_MIN: Duration = Duration::from_hours(8);

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    #[expect(clippy::needless_pass_by_value, reason = "keeps the test cases short")]
    fn check(text: &str, expected: Expect) {
        let parsed = SeedAddress::parse(text);
        let output = match &parsed {
            Ok(seed) => format!("{} {:?}", seed.host, seed.port),
            Err(reason) => reason.clone(),
        };
        expected.assert_eq(&output);
        if let Ok(seed) = parsed {
            assert_eq!(SeedAddress::parse(&seed.to_string()), Ok(seed), "round trip");
        }
    }

    #[test]
    fn seed_addresses_parse_and_round_trip() {
        check("10.0.0.1", expect!["10.0.0.1 None"]);
        check(" 10.0.0.1:8301 ", expect!["10.0.0.1 Some(8301)"]);
        check("::1", expect!["::1 None"]);
        check("[::1]", expect!["::1 None"]);
        check("[::1]:8401", expect!["::1 Some(8401)"]);
        check("servers.example.com", expect!["servers.example.com None"]);
        check("s1:8401", expect!["s1 Some(8401)"]);
        check("", expect!["`` is neither `host` nor `host:port`"]);
        check("[s1]:8401", expect!["`[s1]:8401` is neither `host` nor `host:port`"]);
        check("http://s1:8301", expect!["`http://s1:8301`: `//s1:8301` is not a valid port"]);
        check("s1:0", expect!["`s1:0`: `0` is not a valid port"]);
        check("s1:99999", expect!["`s1:99999`: `99999` is not a valid port"]);
        check(
            "provider=aws tag_key=role tag_value=consul",
            expect![
                "`exec` and `provider` entries are accepted only in `retry_join` and `retry_join_wan`"
            ],
        );
    }
}
