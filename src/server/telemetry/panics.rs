//! Panics that are not caught → one line each, in the log, or on standard error where there is no log.

use std::io::Write as _;
use std::thread;

use lictor_base::supervise::{self, CaughtPanic};
use serde_json::json;
use tracing::{Level, dispatcher};

use crate::server::telemetry::log::line::{EventFields, LogFormat};

/// From now on, writes each panic as one line in place of Rust's own text.
pub fn install_panic_hook() {
    std::panic::set_hook(Box::new(|info| {
        let Some(panic) = supervise::intercept_panic(info) else { return };
        let thread = thread::current();
        log_panic(&panic, thread.name().unwrap_or_default());
    }));
}

fn log_panic(CaughtPanic { reason, location: place }: &CaughtPanic, thread: &str) {
    // The main thread is the only one that takes the program with it.
    let message = if thread == MAIN_THREAD {
        "the program met a bug and ends; please report it with this line, and start it again"
    } else {
        "something that the program did met a bug and is given up; please report it with this line"
    };
    if dispatcher::has_been_set() {
        return tracing::error!(reason, place, thread, "{message}");
    }
    let extra = vec![("reason", json!(reason)), ("place", json!(place)), ("thread", json!(thread))];
    let fields = EventFields { message: message.to_owned(), extra };
    let line = LogFormat::Text.render_line(Level::ERROR, "agent", fields);
    // Nowhere is left to say that stderr is closed.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// What Rust calls the main thread.
const MAIN_THREAD: &str = "main";
