//! Makes each new version of the catalog (a `View`) visible to readers, and wakes the blocking
//! queries that wait for its changes.
//!
//! The task that updates the catalog owns the `ViewPublisher`. Every reader has a clone of the
//! `ViewReader`, and gets the current view with a single lock-free pointer load.
//!
//! This module has no async code other than `tokio::sync`.

mod view;

mod wait;

pub use self::view::{ViewPublisher, ViewReader, view_channel};
pub use self::wait::TopicWaiter;
