//! An order of another terminal → the report of the servers afterwards, over a UNIX socket: a line of JSON each way.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};

use crate::cli::dev::cluster_dir::ClusterDir;
use crate::cli::dev::servers::ServerReport;
use crate::cli::error::CliError;

/// What a terminal asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ControlRequest {
    /// Nothing but the report.
    Status,
    /// Start these servers, or all, where they do not run.
    Start(Vec<String>),
    /// Stop these servers, or end the cluster.
    Stop {
        servers: Vec<String>,
        /// Whether to kill them.
        kill: bool,
    },
}

/// Sends an order to the cluster of a folder, and waits until it is done.
pub(super) fn send_request(
    cluster_dir: &ClusterDir,
    request: &ControlRequest,
) -> Result<Vec<ServerReport>, CliError> {
    let Ok(stream) = UnixStream::connect(cluster_dir.control_socket_path()) else {
        let message = format!("no cluster runs in {}", cluster_dir.path.display());
        let hint = "`lictor dev` starts one; `-dir DIR` names another folder".to_owned();
        return Err(CliError::WithHint { message, hint });
    };
    let response = exchange(&stream, request).map_err(|source| {
        let context = "reach the process of `lictor dev`";
        CliError::System { context, source }
    })?;
    response.map_err(CliError::Message)
}

fn exchange(
    mut stream: &UnixStream,
    request: &ControlRequest,
) -> io::Result<Result<Vec<ServerReport>, String>> {
    writeln!(stream, "{}", serde_json::json!(request))?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

/// Reads the order of a connection.
pub(super) async fn read_request(
    stream: &mut tokio::net::UnixStream,
) -> io::Result<ControlRequest> {
    let mut line = String::new();
    tokio::io::BufReader::new(stream.take(REQUEST_BYTES_MAX)).read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}

/// Answers it with the report, or with why the order was not followed.
pub(super) async fn write_response(
    stream: &mut tokio::net::UnixStream,
    response: &Result<Vec<ServerReport>, String>,
) -> io::Result<()> {
    stream.write_all(format!("{}\n", serde_json::json!(response)).as_bytes()).await
}

/// Longer than any order.
const REQUEST_BYTES_MAX: u64 = 16 * 1024;
