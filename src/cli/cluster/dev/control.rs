//! Implements the control protocol of `lictor dev`: one JSON line each for the request and the
//! response, over a UNIX socket.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};

use crate::cluster::dev::cluster_dir::ClusterDir;
use crate::cluster::dev::servers::ServerReport;
use crate::error::CliError;

/// A request from `lictor dev status`, `start` or `stop` to the `lictor dev` process that runs the
/// cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ControlRequest {
    /// Report the agents' state without changing it.
    Status,
    /// Start the named agents if they are stopped; an empty list means all agents.
    Start(Vec<String>),
    /// Stop the named agents; an empty list shuts down the cluster.
    Stop {
        servers: Vec<String>,
        /// Whether to use SIGKILL instead of a graceful stop.
        kill: bool,
    },
}

/// Sends a request to the cluster in `cluster_dir`, and returns the agents' state once it has been
/// executed.
pub(super) fn send_request(
    cluster_dir: &ClusterDir,
    request: &ControlRequest,
) -> Result<Vec<ServerReport>, CliError> {
    let Ok(stream) = UnixStream::connect(cluster_dir.control_socket_path()) else {
        let message = format!("no cluster is running in {}", cluster_dir.path.display());
        let hint = "`lictor dev` starts one; `-dir DIR` selects another directory".to_owned();
        return Err(CliError::WithHint { message, hint });
    };
    let response = write_request_read_response(&stream, request).map_err(|source| {
        let context = "reach the process of `lictor dev`";
        CliError::System { context, source }
    })?;
    response.map_err(CliError::Message)
}

fn write_request_read_response(
    mut stream: &UnixStream,
    request: &ControlRequest,
) -> io::Result<Result<Vec<ServerReport>, String>> {
    writeln!(stream, "{}", serde_json::json!(request))?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

pub(super) async fn read_request(
    stream: &mut tokio::net::UnixStream,
) -> io::Result<ControlRequest> {
    let mut line = String::new();
    tokio::io::BufReader::new(stream.take(REQUEST_BYTES_MAX)).read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}

/// Writes the response: the agents' state, or an error message.
pub(super) async fn write_response(
    stream: &mut tokio::net::UnixStream,
    response: &Result<Vec<ServerReport>, String>,
) -> io::Result<()> {
    stream.write_all(format!("{}\n", serde_json::json!(response)).as_bytes()).await
}

/// Size limit for a request, far above any valid one.
const REQUEST_BYTES_MAX: u64 = 16 * 1024;
