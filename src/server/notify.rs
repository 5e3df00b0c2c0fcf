//! What the program does → systemd, for units of `Type=notify` and `Type=notify-reload` (sd_notify(3)).
//!
//! Only systemd sets `NOTIFY_SOCKET`; without it there is nobody to tell.

use std::io;

use sd_notify::NotifyState;

/// Says that everything listens.
pub(in crate::server) fn send_ready() {
    send(&[NotifyState::Ready, NotifyState::Status("ready")]);
}

/// Says that the configuration is being read again; [`send_reloaded`] has to follow.
pub(in crate::server) fn send_reloading() {
    // systemd compares the moment with that of the signal: what was said before it counts for an earlier reload.
    match NotifyState::monotonic_usec_now() {
        Ok(timestamp) => send(&[NotifyState::Reloading, timestamp]),
        Err(error) => warn_send_failed(&error),
    }
}

/// Says that a reload ended, and how: a refused one ends too, and the agent goes on as before.
pub(in crate::server) fn send_reloaded(result: &Result<(), String>) {
    let status = match result {
        Ok(()) => "ready".to_owned(),
        Err(error) => {
            // One line is one message.
            let reason = error.lines().next().unwrap_or_default();
            format!("ready; the last reload was refused: {reason}")
        }
    };
    send(&[NotifyState::Ready, NotifyState::Status(&status)]);
}

/// Says that the program is about to end.
pub(in crate::server) fn send_stopping() {
    send(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

pub(in crate::server) fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        warn_send_failed(&error);
    }
}

fn warn_send_failed(error: &io::Error) {
    tracing::warn!(%error, "systemd could not be told what the agent does");
}
