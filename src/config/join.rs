//! Canonical Value → how an agent finds the others: whom it joins, how often it tries.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

use crate::build::set;
use crate::fault::ConfigError;
use crate::network::filled;
use crate::read::{self, Notes};
use crate::template;
use crate::value::Value;

/// How an agent finds the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinSettings {
    /// Agents to join once, at the start: without any of them it fails (`start_join`).
    pub start: Vec<Seed>,
    /// Agents to join, again and again until one answers (`retry_join`).
    pub retry: Vec<Seed>,
    /// The networks that members may be in; all, where none is stated.
    pub allowed: Vec<IpNet>,
    /// Time between two tries.
    pub retry_interval: Duration,
    /// After how many tries the agent gives up and stops; 0 for never.
    pub retry_max: u64,
    /// Whether a start after a leave joins the agents of before.
    pub rejoin_after_leave: bool,
    /// How long a failed agent is remembered, and may come back.
    pub reconnect_timeout: Duration,
}

impl JoinSettings {
    /// Whether no agent to join is stated.
    #[must_use]
    pub fn names_nobody(&self) -> bool {
        self.start.is_empty() && self.retry.is_empty()
    }
}

/// Where an agent to join is: an address or a name, and its port if it is not the usual one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    /// An IP address without brackets, or a name.
    pub host: String,
    pub port: Option<u16>,
}

impl Default for JoinSettings {
    fn default() -> Self {
        Self {
            start: Vec::new(),
            retry: Vec::new(),
            allowed: Vec::new(),
            retry_interval: Duration::from_secs(30),
            retry_max: 0,
            rejoin_after_leave: false,
            reconnect_timeout: RECONNECT_DEFAULT,
        }
    }
}

impl fmt::Display for Seed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            None => out.write_str(&self.host),
            Some(port) if self.host.contains(':') => write!(out, "[{}]:{port}", self.host),
            Some(port) => write!(out, "{}:{port}", self.host),
        }
    }
}

impl Seed {
    /// Reads `host`, `host:port`, `::1`, `[::1]` or `[::1]:port`.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.starts_with("provider=") || text.contains(" provider=") {
            return Err(format!(
                "`{text}` asks a cloud for addresses, which lictor does not do: write the addresses of some servers, or \
                 a DNS name that has them all"
            ));
        }
        let wrong = || format!("`{text}` is neither `host` nor `host:port`");
        let alone = |host: &str| Self { host: host.to_owned(), port: None };
        if text.parse::<IpAddr>().is_ok() {
            return Ok(alone(text));
        }
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => {
                let (host, port) = rest.split_once(']').ok_or_else(wrong)?;
                if !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()) {
                    return Err(wrong());
                }
                (
                    host,
                    if port.is_empty() {
                        None
                    } else {
                        Some(port.strip_prefix(':').ok_or_else(wrong)?)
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
            return Err(wrong());
        }
        let port = port.map(|port| match port.parse::<u16>() {
            Ok(port) if port != 0 => Ok(port),
            _ => Err(format!("`{text}`: `{port}` is no port")),
        });
        Ok(Self { host: host.to_owned(), port: port.transpose()? })
    }
}

/// Reads `start_join`, `retry_join` and what belongs to them.
pub(crate) fn settings(notes: &mut Notes, root: &Value, is_alone: bool) -> JoinSettings {
    of_pool(notes, root, &LAN_KEYS, is_alone)
}

/// Reads the same for the servers of other datacenters. This one works without them, so that no mistake is an error.
pub(crate) fn settings_wan(notes: &mut Notes, root: &Value) -> JoinSettings {
    of_pool(notes, root, &WAN_KEYS, true)
}

/// The networks from which members may come; all, where none is stated.
fn allowed(notes: &mut Notes, root: &Value, key: &str) -> Vec<IpNet> {
    let mut networks = Vec::new();
    for item in read::items(root, key) {
        let text = read::own_str(item).unwrap_or_default().trim();
        match text.parse() {
            Ok(network) => networks.push(network),
            Err(_) => {
                let text = format!("`{key}`: `{text}` is no network such as `10.0.0.0/8`");
                notes.problem(ConfigError::at(&item.place, text), "");
            }
        }
    }
    networks
}

/// Which keys say how to find a pool.
struct JoinKeys {
    start: &'static str,
    retry: &'static str,
    interval: &'static str,
    tries: &'static str,
    allowed: &'static str,
    reconnect: &'static str,
}

fn of_pool(notes: &mut Notes, root: &Value, keys: &JoinKeys, is_alone: bool) -> JoinSettings {
    let mut join = JoinSettings {
        start: seeds(notes, root, keys.start, is_alone),
        retry: seeds(notes, root, keys.retry, is_alone),
        allowed: allowed(notes, root, keys.allowed),
        ..JoinSettings::default()
    };
    set(&mut join.retry_interval, read::duration(root, keys.interval).filter(|d| !d.is_zero()));
    let tries = if is_alone {
        read::integer(root, keys.tries)
    } else {
        read::bounded(notes, root, keys.tries, 0..=i64::MAX)
    };
    set(&mut join.retry_max, tries.and_then(|tries| u64::try_from(tries).ok()));
    set(&mut join.rejoin_after_leave, read::flag(root, "rejoin_after_leave"));
    if let Some(time) = read::duration(root, keys.reconnect) {
        if time < RECONNECT_MIN {
            let text = format!(
                "`{}` is taken as 8h, the shortest time: agents that are away for a night come back",
                keys.reconnect
            );
            notes.warn(read::place(root, keys.reconnect), text);
        }
        join.reconnect_timeout = time.max(RECONNECT_MIN);
    }
    join
}

/// The agents that a key names. What is wrong with one is an error, unless this server forms a cluster alone: it works
/// without joining anybody.
fn seeds(notes: &mut Notes, root: &Value, key: &str, is_alone: bool) -> Vec<Seed> {
    let mut seeds = Vec::new();
    for item in read::items(root, key) {
        let text = read::own_str(item).unwrap_or_default();
        if is_alone
            && template::is_template(text)
            && template::fill(text, notes.interfaces()).is_ok_and(|text| text.trim().is_empty())
        {
            notes.warn(&item.place, format!("`{key}`: `{text}` gives no address; it is left out"));
            continue;
        }
        let Some(text) = filled(notes, &item.place, key, text) else { continue };
        // One text may name several, as templates do.
        let is_discovery = text.contains("provider=");
        let words = if is_discovery { vec![&*text] } else { text.split_whitespace().collect() };
        for word in words {
            match Seed::parse(word) {
                Ok(seed) => seeds.push(seed),
                Err(reason) if is_alone => notes.warn(&item.place, format!("`{key}`: {reason}")),
                Err(reason) => {
                    notes.problem(ConfigError::at(&item.place, format!("`{key}`: {reason}")), "");
                }
            }
        }
    }
    seeds
}

/// The keys of a datacenter's pool.
const LAN_KEYS: JoinKeys = JoinKeys {
    start: "start_join",
    retry: "retry_join",
    interval: "retry_interval",
    tries: "retry_max",
    allowed: "serf_lan_allowed_cidrs",
    reconnect: "reconnect_timeout",
};

/// The keys of the pool of all datacenters' servers.
const WAN_KEYS: JoinKeys = JoinKeys {
    start: "start_join_wan",
    retry: "retry_join_wan",
    interval: "retry_interval_wan",
    tries: "retry_max_wan",
    allowed: "serf_wan_allowed_cidrs",
    reconnect: "reconnect_timeout_wan",
};

/// How long Consul remembers failed agents.
const RECONNECT_DEFAULT: Duration = Duration::from_secs(72 * 3_600);

/// The shortest time that may be set.
const RECONNECT_MIN: Duration = Duration::from_secs(8 * 3_600);

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    #[expect(clippy::needless_pass_by_value, reason = "a table of cases")]
    fn check(text: &str, expected: Expect) {
        let read = Seed::parse(text);
        let shown = match &read {
            Ok(seed) => format!("{} {:?}", seed.host, seed.port),
            Err(reason) => reason.clone(),
        };
        expected.assert_eq(&shown);
        if let Ok(seed) = read {
            assert_eq!(Seed::parse(&seed.to_string()), Ok(seed), "written and read again");
        }
    }

    #[test]
    fn agents_to_join() {
        check("10.0.0.1", expect!["10.0.0.1 None"]);
        check(" 10.0.0.1:8301 ", expect!["10.0.0.1 Some(8301)"]);
        check("::1", expect!["::1 None"]);
        check("[::1]", expect!["::1 None"]);
        check("[::1]:8401", expect!["::1 Some(8401)"]);
        check("servers.example.com", expect!["servers.example.com None"]);
        check("s1:8401", expect!["s1 Some(8401)"]);
        check("", expect!["`` is neither `host` nor `host:port`"]);
        check("[s1]:8401", expect!["`[s1]:8401` is neither `host` nor `host:port`"]);
        check("http://s1:8301", expect!["`http://s1:8301`: `//s1:8301` is no port"]);
        check("s1:0", expect!["`s1:0`: `0` is no port"]);
        check("s1:99999", expect!["`s1:99999`: `99999` is no port"]);
        check(
            "provider=aws tag_key=role tag_value=consul",
            expect![
                "`provider=aws tag_key=role tag_value=consul` asks a cloud for addresses, which lictor does not do: write the addresses of some servers, or a DNS name that has them all"
            ],
        );
    }
}
