//! Publishes an immutable view after each applied batch, and wakes the tasks that wait for changes.
//!
//! The component that applies commands owns the [`ViewPublisher`]. Every reader of the catalog has
//! a clone of the [`ViewReader`]. A read is a single lock-free pointer load.
//!
//! This module has no async code other than `tokio::sync`.

mod view;

mod wait;

pub use self::view::{ViewPublisher, ViewReader, view_channel};
pub use self::wait::TopicWaiter;
