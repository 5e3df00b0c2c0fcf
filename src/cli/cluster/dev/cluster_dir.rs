//! Manages the directory of a dev cluster, which stores the agents' addresses, data and logs, and
//! is private to the user.

use std::fs::File;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use fs_err::os::unix::fs::OpenOptionsExt as _;
use nix::unistd::Uid;

use crate::cluster::dev::addresses::{self, ClusterSize, ListenAddresses};
use crate::error::CliError;

#[derive(Clone, Debug)]
pub(super) struct ClusterDir {
    pub(super) path: PathBuf,
    /// Whether the directory is removed when the cluster stops.
    is_temporary: bool,
}

impl ClusterDir {
    /// Uses the directory given with `-dir`, or else this user's default temporary directory.
    pub(super) fn new(named: Option<&Path>) -> Self {
        let default = || std::env::temp_dir().join(format!("lictor-dev-{}", Uid::current()));
        let path = named.map_or_else(default, Path::to_path_buf);
        // Use an absolute path, because other terminals may have a different working directory.
        let path = std::path::absolute(&path).unwrap_or(path);
        Self { path, is_temporary: named.is_none() }
    }

    /// Acquires the per-user lock that serializes port allocation between clusters. Blocks until it
    /// is free; closing the file releases it.
    pub(super) fn lock_port_allocation() -> Result<File, CliError> {
        let path = std::env::temp_dir().join(format!("lictor-dev-{}.lock", Uid::current()));
        let mut options = fs_err::OpenOptions::new();
        // Do not follow symlinks, because other users can write to the temporary directory.
        options.write(true).create(true).mode(0o600).custom_flags(nix::libc::O_NOFOLLOW);
        let file = options.open(path).map_err(CliError::File)?.into_file();
        file.lock().map_err(CliError::File)?;
        Ok(file)
    }

    pub(super) fn control_socket_path(&self) -> PathBuf {
        self.path.join("control")
    }

    pub(super) fn data_dir(&self, server: &str) -> PathBuf {
        self.path.join(server)
    }

    pub(super) fn log_path(&self, server: &str) -> PathBuf {
        self.path.join(format!("{server}.log"))
    }

    /// Creates the cluster directory if needed, and returns the agents' listen addresses.
    ///
    /// If the directory already contains a cluster, its stored addresses are reused, because its
    /// agents have persisted each other's addresses.
    pub(super) fn prepare_and_assign_addresses(
        &self,
        requested: &RequestedSize,
    ) -> Result<Vec<ListenAddresses>, CliError> {
        self.create_private_dir().map_err(CliError::File)?;
        if self.is_temporary {
            // Remove any files left behind by a cluster that was killed.
            self.remove_contents().map_err(CliError::File)?;
        }
        let file = self.path.join("servers.json");
        if fs_err::exists(&file).map_err(CliError::File)? {
            let text = fs_err::read(&file).map_err(CliError::File)?;
            let agents: Vec<ListenAddresses> = serde_json::from_slice(&text).map_err(|error| {
                CliError::Message(format!("{} cannot be parsed: {error}", file.display()))
            })?;
            self.ensure_cluster_size_unchanged(requested, ClusterSize::from_agents(&agents))?;
            return Ok(agents);
        }
        let size = requested.to_validated_size()?;
        let context = "find free ports";
        let agents = addresses::allocate_addresses(size)
            .map_err(|source| CliError::System { context, source })?;
        fs_err::write(&file, serde_json::json!(agents).to_string()).map_err(CliError::File)?;
        Ok(agents)
    }

    /// Returns an error if the requested number of agents differs from the stored cluster.
    fn ensure_cluster_size_unchanged(
        &self,
        requested: &RequestedSize,
        stored: ClusterSize,
    ) -> Result<(), CliError> {
        let differs = |requested: Option<usize>, stored| {
            requested.is_some_and(|requested| requested != stored)
        };
        if !differs(requested.servers, stored.servers)
            && !differs(requested.clients, stored.clients)
            && !differs(requested.datacenters, stored.datacenters)
        {
            return Ok(());
        }
        let dir = self.path.display();
        let ClusterSize { datacenters, servers, clients } = stored;
        let text = match (datacenters, clients) {
            (1, 0) => format!("{dir} has the data of a cluster of {servers}"),
            (1, _) => format!("{dir} has the data of {servers} servers and {clients} clients"),
            (_, 0) => format!("{dir} has the data of {datacenters} clusters of {servers}"),
            _ => format!(
                "{dir} has the data of {datacenters} datacenters, each of {servers} servers and {clients} clients"
            ),
        };
        let hint = "omit `-servers` and `-clients`, or choose another directory with `-dir`";
        Err(CliError::with_hint(text, hint))
    }

    /// Cleans up after the cluster has stopped: deletes the whole directory if it is temporary, and
    /// only the control socket if it was given with `-dir`.
    pub(super) fn clean_up(&self) -> Result<(), CliError> {
        let removed = if self.is_temporary {
            fs_err::remove_dir_all(&self.path)
        } else {
            fs_err::remove_file(self.control_socket_path())
        };
        removed.map_err(CliError::File)
    }

    fn create_private_dir(&self) -> io::Result<()> {
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        created.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot create {}: {error}", self.path.display()))
        })?;
        // Reject a default cluster directory that this user does not own. Any user can create that
        // path in the system's temporary directory, and could then control the agents.
        let found = fs_err::symlink_metadata(&self.path)?;
        if self.is_temporary && (!found.is_dir() || found.uid() != Uid::current().as_raw()) {
            let text = format!("{} belongs to another user", self.path.display());
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        }
        Ok(())
    }

    fn remove_contents(&self) -> io::Result<()> {
        for entry in fs_err::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs_err::remove_dir_all(entry.path())?;
            } else {
                fs_err::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

/// The cluster size given on the command line. `None` means that the flag was omitted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RequestedSize {
    pub(super) datacenters: Option<usize>,
    pub(super) servers: Option<usize>,
    pub(super) clients: Option<usize>,
}

impl RequestedSize {
    fn to_validated_size(self) -> Result<ClusterSize, CliError> {
        let within = |flag: &str, requested: usize, min: usize, max: usize| {
            let text = || format!("-{flag} is {requested}: expected {min} to {max}");
            (min..=max)
                .contains(&requested)
                .then_some(requested)
                .ok_or_else(|| CliError::Message(text()))
        };
        Ok(ClusterSize {
            servers: within("servers", self.servers.unwrap_or(SERVERS_DEFAULT), 1, SERVERS_MAX)?,
            clients: within("clients", self.clients.unwrap_or(0), 0, CLIENTS_MAX)?,
            datacenters: within("datacenters", self.datacenters.unwrap_or(1), 1, DATACENTERS_MAX)?,
        })
    }
}

/// Default number of servers: the smallest cluster that tolerates the failure of one.
const SERVERS_DEFAULT: usize = 3;

/// Maximum value of `-servers`. More servers on one machine would only slow each other down.
const SERVERS_MAX: usize = 9;

/// Maximum value of `-clients`. All client agents run on one machine.
const CLIENTS_MAX: usize = 50;

/// Maximum value of `-datacenters`. Three are enough to try out failover, in which one datacenter
/// chooses between two remote ones.
const DATACENTERS_MAX: usize = 3;
