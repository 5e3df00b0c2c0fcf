//! Sends status notifications to systemd, for units of `Type=notify` and `Type=notify-reload`
//! (sd_notify(3)).
//!
//! Notifications are skipped unless `NOTIFY_SOCKET` is set, which only systemd does.

use std::fmt::Write as _;
use std::io;
use std::os::fd::BorrowedFd;

use lictor_base::platform::net::send_unix_datagram;
use sd_notify::NotifyState;

/// Notifies systemd that all listeners are up.
pub(crate) fn send_ready() {
    send(&[NotifyState::Ready, NotifyState::Status("ready")]);
}

/// Notifies systemd that a reload has started. The caller must follow up with [`send_reloaded`].
pub(crate) fn send_reloading() {
    // Include the current time. systemd requires it to be later than its reload signal, to be sure
    // that this notification is not about an earlier reload.
    match NotifyState::monotonic_usec_now() {
        Ok(timestamp) => send(&[NotifyState::Reloading, timestamp]),
        Err(error) => warn_send_failed(&error),
    }
}

/// Notifies systemd of a reload's result. After a rejected reload the agent is ready too, with its
/// old configuration.
pub(crate) fn send_reloaded<T>(result: &Result<T, String>) {
    let status = match result {
        Ok(_) => "ready".to_owned(),
        Err(error) => {
            // The protocol is line-based, so send only the first line.
            let reason = error.lines().next().unwrap_or_default();
            format!("ready; the last reload was refused: {reason}")
        }
    };
    send(&[NotifyState::Ready, NotifyState::Status(&status)]);
}

/// Notifies systemd that shutdown has begun.
pub(crate) fn send_stopping() {
    send(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

pub(crate) fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = send_with_descriptors(states, &[]) {
        warn_send_failed(&error);
    }
}

/// Sends a notification with file descriptors. The `sd_notify` crate only formats the message,
/// because its own functions cannot reach a socket in the abstract namespace.
pub(crate) fn send_with_descriptors(
    states: &[NotifyState<'_>],
    descriptors: &[BorrowedFd<'_>],
) -> io::Result<()> {
    let Some(address) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let mut message = String::new();
    for state in states {
        // Writing to a `String` cannot fail.
        let _ = writeln!(message, "{state}");
    }
    send_unix_datagram(&address, message.as_bytes(), descriptors)
}

fn warn_send_failed(error: &io::Error) {
    tracing::warn!(%error, "failed to notify systemd");
}
