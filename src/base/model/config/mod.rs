//! Defines the settings that the `config` crate reads for the crates below it.

pub mod containers;
pub mod dns;
pub mod forward;
pub mod primary;
pub mod request_rates;
pub mod telemetry;
pub mod tls;
pub mod watch;
