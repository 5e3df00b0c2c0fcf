//! Compares agent RPCs with a bare TCP echo, in one process over the loopback interface.
//!
//! ```text
//! cargo bench --bench rpc
//! ```
//!
//! One caller measures round-trip time, and 64 callers measure throughput. The echo uses one
//! connection per caller and does not parse its input, whereas all RPCs share one connection.
//! Rounds alternate between the two, and medians are reported.

#![expect(clippy::disallowed_methods, reason = "a bench reads the clock")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use lictor_base::accept::ConnectionLimiter;
use lictor_base::model::limits::RPC_HANDSHAKE_TIMEOUT;
use lictor_base::tls::AgentTls;
use lictor_cluster::rpc::{
    RPC_CONNECTION_METRICS, RpcClient, RpcClientOptions, RpcServerOptions, serve,
};
use lictor_state::cluster::{RpcCall, RpcFuture, RpcHandler, RpcMethod, RpcTransport as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

struct EchoHandler;

impl RpcHandler for EchoHandler {
    fn handle(&self, _method: RpcMethod, body: Bytes) -> RpcFuture<'_> {
        Box::pin(async { Ok(body) })
    }
}

#[tokio::main]
async fn main() -> io::Result<()> {
    let mut servers = JoinSet::new();
    let echo = serve_echo(&mut servers).await?;
    let (client, agent) = serve_rpc(&mut servers).await?;
    println!("{:<12}{:<10}{:>12}{:>12}{:>8}", "callers", "bytes", "echo", "calls", "ratio");
    for (callers, bytes) in [(1, 16), (1, 64 * 1024), (64, 16), (64, 64 * 1024)] {
        let mut echo_time = Vec::new();
        let mut rpc_time = Vec::new();
        for _ in 0..ROUNDS {
            echo_time.push(measure_echo(echo, callers, bytes).await?);
            rpc_time.push(measure_rpc(&client, agent, callers, bytes).await?);
        }
        let [echo_time, rpc_time] = [echo_time, rpc_time].map(median);
        let ratio = rpc_time / echo_time;
        println!(
            "{callers:<12}{bytes:<10}{:>12}{:>12}{ratio:>8.2}",
            format_micros(echo_time),
            format_micros(rpc_time)
        );
    }
    Ok(())
}

async fn serve_echo(servers: &mut JoinSet<()>) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    servers.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            connections.spawn(async move {
                stream.set_nodelay(true)?;
                let mut bytes = BytesMut::with_capacity(64 * 1024);
                while 0 < stream.read_buf(&mut bytes).await? {
                    stream.write_all(&bytes).await?;
                    bytes.clear();
                }
                io::Result::Ok(())
            });
        }
    });
    Ok(address)
}

async fn serve_rpc(servers: &mut JoinSet<()>) -> io::Result<(Arc<RpcClient>, SocketAddr)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    let limiter = Arc::new(ConnectionLimiter::new(RPC_CONNECTION_METRICS, 10, 10));
    let options = RpcServerOptions {
        handshake_timeout: RPC_HANDSHAKE_TIMEOUT,
        limiter,
        on_disconnect: Arc::new(|_| {}),
        http: None,
        enrolment: None,
    };
    servers.spawn(serve(
        listener,
        AgentTls::default(),
        Arc::new(EchoHandler),
        options,
        CancellationToken::new(),
    ));
    let client =
        RpcClient::new(RpcClientOptions { local_addr: None, on_disconnect: Arc::new(|_| {}) });
    Ok((Arc::new(client), address))
}

/// Returns the seconds per echo exchange, computed as the inverse of the combined rate of all
/// callers.
async fn measure_echo(to: SocketAddr, callers: u32, bytes: usize) -> io::Result<f64> {
    let mut tasks = JoinSet::new();
    for _ in 0..callers {
        let mut stream = TcpStream::connect(to).await?;
        stream.set_nodelay(true)?;
        tasks.spawn(async move {
            let sent = vec![7; bytes];
            let mut received = vec![0; bytes];
            let started = Instant::now();
            let mut count = 0_u32;
            while started.elapsed() < ROUND_TIME {
                stream.write_all(&sent).await?;
                stream.read_exact(&mut received).await?;
                count += 1;
            }
            io::Result::Ok(f64::from(count) / started.elapsed().as_secs_f64())
        });
    }
    let rates = tasks.join_all().await.into_iter().collect::<io::Result<Vec<_>>>()?;
    Ok(1.0 / rates.iter().sum::<f64>())
}

/// Returns the seconds per RPC, computed as the inverse of the combined rate of all callers.
async fn measure_rpc(
    client: &Arc<RpcClient>,
    to: SocketAddr,
    callers: u32,
    bytes: usize,
) -> io::Result<f64> {
    let mut tasks = JoinSet::new();
    for _ in 0..callers {
        let client = Arc::clone(client);
        tasks.spawn(async move {
            let body = Bytes::from(vec![7; bytes]);
            let started = Instant::now();
            let mut count = 0_u32;
            while started.elapsed() < ROUND_TIME {
                let timeout = Duration::from_secs(5);
                let body = body.clone();
                let call =
                    RpcCall { method: RpcMethod::Propose, body, timeout, connect_timeout: timeout };
                let answer = client.call(to, call).await.map_err(io::Error::other)?;
                assert_eq!(answer.len(), bytes);
                count += 1;
            }
            io::Result::Ok(f64::from(count) / started.elapsed().as_secs_f64())
        });
    }
    let rates = tasks.join_all().await.into_iter().collect::<io::Result<Vec<_>>>()?;
    Ok(1.0 / rates.iter().sum::<f64>())
}

fn median(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times.get(times.len() / 2).copied().unwrap_or(f64::NAN)
}

fn format_micros(seconds: f64) -> String {
    format!("{:.1} µs", seconds * 1e6)
}

const ROUNDS: usize = 5;

const ROUND_TIME: Duration = Duration::from_millis(500);
