//! Runs, signals and terminates the programs that commands start.

pub(crate) mod child;
pub(crate) mod guard;
pub(crate) mod program;
pub(crate) mod signals;
pub(crate) mod tree;
