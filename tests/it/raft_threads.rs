//! Tests that heartbeats need none of the threads that serve clients. Raft's threads exist once per
//! process, so this cannot run beside the unit tests, whose clocks are paused.

use std::sync::Arc;
use std::time::Duration;

use lictor_base::accept::ConnectionLimiter;
use lictor_base::tls::AgentTls;
use lictor_cluster::raft_threads;
use lictor_cluster::rpc::fixture::ScriptedHandler;
use lictor_cluster::rpc::{
    RPC_CONNECTION_METRICS, RpcClient, RpcClientOptions, RpcServerOptions, serve,
};
use lictor_state::cluster::{RpcCall, RpcMethod, RpcTransport as _};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

#[test]
fn heartbeats_and_entries_flow_while_the_main_runtime_is_blocked() {
    raft_threads::start().unwrap();
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let main = runtime();
    let other = runtime();
    let timeout = Duration::from_secs(30);
    let listener = main.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap();
    let options = RpcServerOptions {
        limiter: Arc::new(ConnectionLimiter::new(RPC_CONNECTION_METRICS, 10, 10)),
        on_disconnect: Arc::new(|_| {}),
        http: None,
        enrolment: None,
        handshake_timeout: timeout,
    };
    let handler = Arc::new(ScriptedHandler::default());
    main.spawn(serve(listener, AgentTls::default(), handler, options, CancellationToken::new()));
    let client =
        RpcClient::new(RpcClientOptions { local_addr: None, on_disconnect: Arc::new(|_| {}) });
    // The main runtime opens the connections, and then no longer runs.
    for runtime in [&main, &other] {
        for method in [RpcMethod::Heartbeat, RpcMethod::Append] {
            let call = RpcCall { method, body: "echo".into(), timeout, connect_timeout: timeout };
            assert_eq!(runtime.block_on(client.call(address, call)).unwrap(), "echo");
        }
    }
}
