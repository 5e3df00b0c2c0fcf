//! Collects host information from `/proc` for `/v1/agent/host`, using Consul's field names.
//!
//! Values that the system does not provide are omitted or 0. Read failures are listed under
//! `Errors`. Without `/proc`, only the host name, system, architecture and disk usage are known.

use std::path::Path;

use fs_err as fs;
use serde_json::{Map, Value, json};

use crate::model::time::Now;
use crate::platform::files::disk_usage;
use crate::platform::{IS_LINUX, utility_output};

/// Returns an ID that changes with every boot of the machine, or an empty string if it is unknown.
#[must_use]
pub fn boot_id() -> String {
    let id = if IS_LINUX {
        fs::read_to_string(BOOT_ID_PATH).unwrap_or_default()
    } else {
        utility_output("/usr/sbin/sysctl", &["-n", "kern.bootsessionuuid"])
    };
    id.trim().to_owned()
}

/// Returns the body of `/v1/agent/host`.
#[must_use]
pub fn collect_host_info(now: Now) -> Value {
    let mut errors = Vec::new();
    let mut file = |path: &str| match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) => {
            errors.push(error.to_string());
            String::new()
        }
    };
    let memory = parse_meminfo(&file("/proc/meminfo"));
    let cpus = parse_cpuinfo(&file("/proc/cpuinfo"));
    let uptime = file("/proc/uptime");
    let uptime_s: u64 = uptime.split('.').next().and_then(|text| text.parse().ok()).unwrap_or(0);
    let kernel = file("/proc/sys/kernel/osrelease");
    let boot_id = file(BOOT_ID_PATH);
    let release = file("/etc/os-release");
    let mounts = file("/proc/mounts");
    let hostname = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    let host = json!({
        "hostname": hostname.unwrap_or_default(),
        "uptime": uptime_s,
        "bootTime": (now.0 / 1_000).saturating_sub(uptime_s),
        "os": std::env::consts::OS,
        "platform": os_release_value(&release, "ID"),
        "platformVersion": os_release_value(&release, "VERSION_ID"),
        "kernelVersion": kernel.trim(),
        "kernelArch": std::env::consts::ARCH,
        "hostid": boot_id.trim(),
    });
    let disk = match root_disk_usage(&mounts) {
        Ok(disk) => disk,
        Err(error) => {
            errors.push(format!("cannot query the file system at /: {error}"));
            Value::Null
        }
    };
    json!({
        "Memory": memory,
        "CPU": cpus,
        "Host": host,
        "Disk": disk,
        "CollectionTime": now.0.saturating_mul(1_000_000),
        "Errors": if errors.is_empty() { Value::Null } else { json!(errors) },
    })
}

/// Parses `/proc/meminfo` lines such as `MemTotal:  16384 kB` into byte counts by name.
fn parse_meminfo(text: &str) -> Map<String, Value> {
    let mut stats = Map::new();
    for line in text.lines() {
        let Some((name, rest)) = line.split_once(':') else { continue };
        let mut words = rest.split_whitespace();
        let number: u64 = words.next().and_then(|word| word.parse().ok()).unwrap_or(0);
        let unit = if words.next() == Some("kB") { 1_024 } else { 1 };
        let name = match name {
            "MemTotal" => "total".to_owned(),
            "MemFree" => "free".to_owned(),
            "MemAvailable" => "available".to_owned(),
            "Shmem" => "shared".to_owned(),
            "HugePages_Total" => "hugepagestotal".to_owned(),
            "HugePages_Free" => "hugepagesfree".to_owned(),
            // Consul's response omits entries such as `Active(anon)` and `HugePages_Rsvd`.
            other if other.contains(['(', '_']) => continue,
            other => other.to_ascii_lowercase(),
        };
        stats.insert(name, json!(number.saturating_mul(unit)));
    }
    let bytes = |name: &str| stats.get(name).and_then(Value::as_u64).unwrap_or(0);
    let total = bytes("total");
    let reclaimable = bytes("free") + bytes("buffers") + bytes("cached") + bytes("sreclaimable");
    let used = total.saturating_sub(reclaimable);
    stats.insert("used".to_owned(), json!(used));
    stats.insert("usedPercent".to_owned(), json!(percent(used, total)));
    stats
}

/// Parses `/proc/cpuinfo` into one object per processor.
fn parse_cpuinfo(text: &str) -> Vec<Value> {
    let blocks = text.split("\n\n").filter(|block| block.contains("processor"));
    let describe = |block: &str| {
        let find = |name: &str| {
            let pairs = block.lines().filter_map(|line| line.split_once(':'));
            pairs
                .into_iter()
                .find(|(key, _)| key.trim() == name)
                .map_or("", |(_, value)| value.trim())
        };
        let number = |name: &str| find(name).parse::<u64>().unwrap_or(0);
        let cache_kib = find("cache size").split(' ').next().and_then(|text| text.parse().ok());
        json!({
            "cpu": number("processor"),
            "vendorId": find("vendor_id"),
            "family": find("cpu family"),
            "model": find("model"),
            "stepping": number("stepping"),
            "physicalId": find("physical id"),
            "coreId": find("core id"),
            "cores": 1,
            "modelName": find("model name"),
            "mhz": find("cpu MHz").parse::<f64>().unwrap_or(0.0),
            "cacheSize": cache_kib.unwrap_or(0_u64),
            "flags": find("flags").split_whitespace().collect::<Vec<_>>(),
            "microcode": find("microcode"),
        })
    };
    blocks.map(describe).collect()
}

/// Returns the unquoted value of `name` in an `os-release` file.
fn os_release_value<'a>(text: &'a str, name: &str) -> &'a str {
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let mut values = pairs.filter(|(key, _)| *key == name).map(|(_, value)| value);
    values.next().unwrap_or_default().trim_matches('"')
}

/// Returns usage statistics for the root file system.
fn root_disk_usage(mounts: &str) -> nix::Result<Value> {
    let usage = disk_usage(Path::new("/"))?;
    let total = usage.total_bytes;
    let free = usage.available_bytes;
    let used = total.saturating_sub(usage.free_bytes);
    let inodes = usage.inodes;
    let inodes_free = usage.free_inodes;
    let inodes_used = inodes.saturating_sub(inodes_free);
    Ok(json!({
        "path": "/",
        "fstype": root_fs_type(mounts),
        "total": total,
        "free": free,
        "used": used,
        "usedPercent": percent(used, used + free),
        "inodesTotal": inodes,
        "inodesUsed": inodes_used,
        "inodesFree": inodes_free,
        "inodesUsedPercent": percent(inodes_used, inodes),
    }))
}

/// Returns the type of the file system mounted at `/`. If there are several, the last mount shadows
/// the others.
fn root_fs_type(mounts: &str) -> &str {
    let words = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    let mut fs_types = words.filter_map(|words| match words.as_slice() {
        [_, "/", fs_type, ..] => Some(*fs_type),
        _ => None,
    });
    fs_types.next_back().unwrap_or_default()
}

#[expect(clippy::cast_precision_loss, reason = "the percentage is only displayed")]
fn percent(part: u64, total: u64) -> f64 {
    if total == 0 { 0.0 } else { part as f64 * 100.0 / total as f64 }
}

const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

#[cfg(test)]
mod tests;
