//! Reads the `containers` block.

use lictor_base::model::config::containers::{ContainerAddress, ContainerConfig};
use lictor_base::model::service::parse_tags;

use crate::build::report_error_at_key;
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

/// Validates the block, and returns it if it is enabled.
pub(crate) fn read_container_config(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> Option<ContainerConfig> {
    let block = root.get("containers")?;
    let mut report = |key: &str, text: &str| {
        report_error_at_key(diagnostics, block, key, &format!("`containers.{key}` {text}"));
    };
    let host = match read::get_str(block, "host") {
        path if path.starts_with('/') => format!("unix://{path}"),
        host => host.to_owned(),
    };
    if !host.is_empty() && !HOST_SCHEMES.iter().any(|scheme| host.starts_with(scheme)) {
        report("host", "must be `unix:///PATH` or `tcp://HOST:PORT`");
    }
    let address = match read::get_str(block, "address").to_ascii_lowercase().as_str() {
        "" | "published" => ContainerAddress::Published,
        "internal" => ContainerAddress::Internal,
        _ => {
            report("address", "must be `published` or `internal`");
            ContainerAddress::Published
        }
    };
    let network = read::get_str(block, "network").to_owned();
    if !network.is_empty() && address != ContainerAddress::Internal {
        report("network", "requires `address = \"internal\"`");
    }
    let tags = read::get_strings(block, "tags");
    if let Err(error) = parse_tags(&tags.iter().map(String::as_str).collect::<Vec<_>>()) {
        report("tags", &format!("is invalid: {error}"));
    }
    let label_tags = read::get_strings(block, "label_tags");
    let token = read::get_str(block, "token").to_owned();
    let config = ContainerConfig { host, address, network, tags, label_tags, token };
    (read::get_bool(block, "enabled") == Some(true)).then_some(config)
}

const HOST_SCHEMES: [&str; 3] = ["unix://", "tcp://", "http://"];
