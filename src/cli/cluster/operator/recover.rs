//! Defines the flags of `lictor operator recover`, which the root crate implements.

use std::path::PathBuf;

use clap::Args;
use lictor_base::model::name::NodeName;

/// Flags of `lictor operator recover`.
#[derive(Args)]
pub struct RecoverFlags {
    /// Data dirs of the surviving servers, or copies of them; with -snapshot, an empty one
    #[arg(value_name = "DIR")]
    pub data_dirs: Vec<PathBuf>,
    /// Recovers from this data dir instead of the most up-to-date one
    #[arg(long, value_name = "DIR")]
    pub keep: Option<PathBuf>,
    /// Creates the data dir from this backup, after all servers were lost
    #[arg(long, value_name = "FILE")]
    pub snapshot: Option<PathBuf>,
    /// With -snapshot and join tokens, the server to take the place of; by default the one with
    /// this host's name, or else the first
    #[arg(long, value_name = "NAME", value_parser = NodeName::new)]
    pub node: Option<NodeName>,
    /// Skips the confirmation
    #[arg(long)]
    pub yes: bool,
}
