//! Applied batches → immutable Views, and wake-ups for those who wait for a change.
//!
//! The room that applies commands holds the [`ViewPublisher`]; everything that reads the catalog has a clone of the
//! [`ViewReader`]. Reading is one pointer load and takes no lock.
//!
//! Deliberately absent: anything asynchronous but `tokio::sync`.

mod view;

mod wait;

pub use self::view::{ViewPublisher, ViewReader, view_channel};
pub use self::wait::TopicWaiter;
