//! Logs each uncaught panic as a single line, or writes it to standard error if logging is not set
//! up.

use std::io::Write as _;
use std::thread;

use lictor_base::supervise::{self, CaughtPanic};
use serde_json::json;
use tracing::{Level, dispatcher};

use crate::telemetry::log::line::{EventFields, LogFormat};

/// Replaces Rust's default panic hook with one that logs each panic as a single line.
pub fn install_panic_hook() {
    std::panic::set_hook(Box::new(|info| {
        let Some(panic) = supervise::intercept_panic(info) else { return };
        let thread = thread::current();
        log_panic(&panic, thread.name().unwrap_or_default());
    }));
}

fn log_panic(CaughtPanic { reason, location: place }: &CaughtPanic, thread: &str) {
    // Only a panic on the main thread ends the process.
    let message = if thread == MAIN_THREAD {
        "the program panicked and is exiting; please report it with this line, and start it again"
    } else {
        "a task panicked and was aborted; please report it with this line"
    };
    if dispatcher::has_been_set() {
        return tracing::error!(reason, place, thread, "{message}");
    }
    let extra = vec![("reason", json!(reason)), ("place", json!(place)), ("thread", json!(thread))];
    let fields = EventFields { message: message.to_owned(), extra };
    let line = LogFormat::Text.render_line(Level::ERROR, "agent", fields);
    // If stderr is closed, there is nowhere left to report the error.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// The name that Rust gives the main thread.
const MAIN_THREAD: &str = "main";
