//! Tests RPC calls over real TCP connections on the loopback interface.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use lictor_base::accept::ConnectionLimiter;
use lictor_base::model::limits::RPC_HANDSHAKE_TIMEOUT;
use lictor_base::tls::AgentTls;
use lictor_state::cluster::RpcTransport as _;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::rpc::fixture::{ScriptedHandler, format_response, test_call};
use crate::rpc::handshake::RpcHello;
use crate::rpc::{RPC_CONNECTION_METRICS, RpcClient, RpcClientOptions, RpcServerOptions, serve};

#[tokio::test]
async fn client_reconnects_after_server_restart() {
    let (on_disconnect, mut disconnects) = mpsc::unbounded_channel();
    let on_disconnect = Arc::new(move |address| on_disconnect.send(address).unwrap());
    let client =
        RpcClient::new(RpcClientOptions { local_addr: None, on_disconnect: on_disconnect.clone() });
    let mut address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    for body in ["echo", "echo again"] {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(address).unwrap();
        let listener = socket.listen(16).unwrap();
        address = listener.local_addr().unwrap();
        let limiter = Arc::new(ConnectionLimiter::new(RPC_CONNECTION_METRICS, 10, 10));
        let options = RpcServerOptions {
            handshake_timeout: RPC_HANDSHAKE_TIMEOUT,
            limiter,
            on_disconnect: on_disconnect.clone(),
            http: None,
            enrolment: None,
        };
        let stop = CancellationToken::new();
        let mut server = JoinSet::new();
        server.spawn(serve(
            listener,
            AgentTls::default(),
            Arc::new(ScriptedHandler::default()),
            options,
            stop.clone(),
        ));
        assert_eq!(format_response(client.call(address, test_call(body)).await), body);
        stop.cancel();
        server.join_next().await.unwrap().unwrap();
        assert_eq!(disconnects.recv().await, Some(address));
    }
}

/// Closing a connection must send a TCP reset. Otherwise the kernel would deliver an abandoned call
/// once a dead link recovers, and that call could overwrite newer writes.
#[tokio::test]
async fn dropped_client_resets_connection() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let client =
        RpcClient::new(RpcClientOptions { local_addr: None, on_disconnect: Arc::new(|_| {}) });
    let accept = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        RpcHello::server_handshake(&mut stream, |_| None).await.unwrap();
        stream.peek(&mut [0]).await.unwrap();
        stream
    };
    let mut stream = tokio::select! {
        stream = accept => stream,
        response = client.call(address, test_call("echo")) => panic!("{response:?}"),
    };
    drop(client);
    let result = stream.read_to_end(&mut Vec::new()).await;
    assert_eq!(result.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}
