//! Manages the process's resources, and reports its state to the service manager.

pub(crate) mod banner;
pub(crate) mod data_dir;
pub(crate) mod memory;
pub(crate) mod notify;
pub(crate) mod open_files;
pub(crate) mod pid_file;
