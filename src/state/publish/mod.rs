//! Applied batches → immutable Views, and wake-ups for those who wait for a change.
//!
//! The room that applies commands holds the [`Publisher`]; everything that reads the catalog has a clone of the
//! [`Reader`]. Reading is one pointer load and takes no lock.
//!
//! Deliberately absent: anything asynchronous but `tokio::sync`.

mod view;

mod wait;

pub use self::view::{Publisher, Reader, publisher};
pub use self::wait::Waiter;
