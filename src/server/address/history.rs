//! Persists the advertised address and its original interface in the data directory.
//!
//! The files are only a preference, so neither a damaged one nor a full disk prevents a start.

use std::path::Path;

use lictor_base::durable;
use lictor_config::{AddressRule, Config};
use serde::{Deserialize, Serialize};

use crate::address::choice::{AddressHistory, Origin};

#[derive(Serialize, Deserialize)]
struct StoredOrigin {
    /// The origin applies only until the operator changes the rule.
    rule: String,
    #[serde(flatten)]
    origin: Origin,
}

impl AddressHistory {
    pub(super) fn load(config: &Config) -> Self {
        let read = |name| fs_err::read_to_string(config.data_dir.as_ref()?.join(name)).ok();
        let stored =
            read(ORIGIN_FILE).and_then(|it| serde_json::from_str::<StoredOrigin>(&it).ok());
        Self {
            origin: stored.filter(|it| it.rule == describe_rule(config)).map(|it| it.origin),
            latest: read(LATEST_FILE).and_then(|it| it.trim().parse().ok()),
        }
    }

    /// The data directory must be locked.
    pub(super) fn store(self, config: &Config) {
        let Some(data_dir) = &config.data_dir else { return };
        let stored = self.origin.map(|origin| StoredOrigin { rule: describe_rule(config), origin });
        replace_file(
            &data_dir.join(ORIGIN_FILE),
            stored.and_then(|it| serde_json::to_string(&it).ok()),
        );
        replace_file(&data_dir.join(LATEST_FILE), self.latest.map(|it| it.to_string()));
    }
}

fn replace_file(path: &Path, content: Option<String>) {
    drop(match content {
        Some(content) => durable::write_atomically(path, content.as_bytes()),
        None => fs_err::remove_file(path),
    });
}

fn describe_rule(config: &Config) -> String {
    match config.address_rule() {
        AddressRule::Automatic => String::new(),
        AddressRule::Template(template) => template.to_owned(),
        AddressRule::Literal(ip) => ip.to_string(),
    }
}

const ORIGIN_FILE: &str = "advertise-origin.json";

/// Holds nothing but the address.
const LATEST_FILE: &str = "advertise-addr";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_applies_only_under_the_same_rule() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config { data_dir: Some(dir.path().to_owned()), ..Config::new(false) };
        let address = [10, 0, 0, 1].into();
        let origin = Some(Origin { address, interface: "eth0".to_owned() });
        let history = AddressHistory { origin, latest: Some(address) };
        history.clone().store(&config);
        assert_eq!(AddressHistory::load(&config), history);
        config.advertise_addr = Some(address);
        assert_eq!(AddressHistory::load(&config), AddressHistory { origin: None, ..history });
        AddressHistory::default().store(&config);
        assert_eq!(fs_err::read_dir(dir.path()).unwrap().count(), 0);
    }
}
