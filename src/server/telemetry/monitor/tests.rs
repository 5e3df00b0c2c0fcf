use lictor_api::LogSubscription;
use lictor_base::model::limits::{MONITOR_LINES_MAX, MONITORS_MAX};
use lictor_config::LogLevel;
use tracing::subscriber::with_default;
use tracing_subscriber::Layer as _;
use tracing_subscriber::layer::SubscriberExt as _;

use crate::telemetry::monitor::LogMonitors;

/// Returns the received lines without their leading timestamps.
fn drain(monitor: &mut LogSubscription) -> Vec<String> {
    let mut lines = Vec::new();
    while let Ok(line) = monitor.lines.try_recv() {
        let line = String::from_utf8(line.to_vec()).unwrap();
        let line = line.strip_suffix('\n').unwrap();
        lines.push(match line.split_once(' ') {
            Some((_, rest)) if !line.starts_with('{') => rest.to_owned(),
            _ => line.to_owned(),
        });
    }
    lines
}

/// Runs `work` under a subscriber that logs only to `monitors`.
fn with_monitors(monitors: &LogMonitors, work: impl FnOnce()) {
    let layer = monitors.clone().with_filter(monitors.clone());
    with_default(tracing_subscriber::registry().with(layer), work);
}

#[test]
fn each_monitor_has_its_own_level() {
    let monitors = LogMonitors::default();
    with_monitors(&monitors, || {
        let mut debug = monitors.subscribe(LogLevel::Debug, false).unwrap();
        let mut info = monitors.subscribe(LogLevel::Info, false).unwrap();
        let mut json = monitors.subscribe(LogLevel::Warn, true).unwrap();
        tracing::debug!(service = "web", "in sync");
        tracing::info!("ready");
        tracing::warn!(count = 3, "it {}", "failed");
        let target = "agent";
        let expected = [
            format!("[DEBUG] {target}: in sync: service=web"),
            format!("[INFO]  {target}: ready"),
            format!("[WARN]  {target}: it failed: count=3"),
        ];
        assert_eq!(drain(&mut debug), expected);
        assert_eq!(drain(&mut info), expected[1..]);
        let json = drain(&mut json);
        let object: serde_json::Value = serde_json::from_str(&json[0]).unwrap();
        assert_eq!((&object["@level"], &object["@message"]), (&"warn".into(), &"it failed".into()));
        assert_eq!((&object["count"], json.len()), (&3.into(), 1));
    });
}

#[test]
fn slow_monitor_drops_lines_and_gets_a_notice() {
    let monitors = LogMonitors::default();
    with_monitors(&monitors, || {
        let mut slow = monitors.subscribe(LogLevel::Info, false).unwrap();
        for _ in 0..MONITOR_LINES_MAX + 7 {
            tracing::info!("busy");
        }
        assert_eq!(drain(&mut slow).len(), MONITOR_LINES_MAX);
        tracing::info!("later");
        let lines = drain(&mut slow);
        assert!(lines[0].starts_with("[WARN]  monitor: lines are missing"), "{lines:?}");
        assert!(lines[0].ends_with("count=7") && lines[1].ends_with("later"), "{lines:?}");
        tracing::info!("again");
        assert_eq!(drain(&mut slow).len(), 1, "the notice is sent only once");
    });
}

#[test]
fn closed_monitor_frees_its_slot() {
    let monitors = LogMonitors::default();
    // Run under a tracing subscriber, as in production. Adding or removing a watcher rebuilds
    // tracing's global cache of enabled log statements, and without a subscriber that would disable
    // them for tests on other threads.
    with_monitors(&monitors, || {
        let watch = || monitors.subscribe(LogLevel::Info, false);
        let mut all: Vec<_> = (0..MONITORS_MAX).map(|_| watch().unwrap()).collect();
        assert!(watch().is_err());
        all.pop();
        assert!(watch().is_ok());
    });
}
