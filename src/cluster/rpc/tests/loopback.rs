//! The same over TCP on this machine.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use lictor_base::accept::ConnectionLimiter;
use lictor_base::tls::AgentTls;
use lictor_state::cluster::RpcTransport as _;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::rpc::fixture::{Log, call, text};
use crate::rpc::hello::Hello;
use crate::rpc::{CLIENT_METRICS, Client, ClientOptions, ServeOptions, serve};

#[tokio::test]
async fn an_agent_that_restarts_is_found_again() {
    let (heard, mut lost) = mpsc::unbounded_channel();
    let heard = Arc::new(move |address| heard.send(address).unwrap());
    let client = Client::new(ClientOptions { own: None, lost: heard.clone() });
    let mut address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    for body in ["echo", "echo again"] {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(address).unwrap();
        let listener = socket.listen(16).unwrap();
        address = listener.local_addr().unwrap();
        let clients = Arc::new(ConnectionLimiter::new(CLIENT_METRICS, 10, 10));
        let options = ServeOptions { clients, lost: heard.clone(), http: None };
        let (stop, mut server) = (CancellationToken::new(), JoinSet::new());
        server.spawn(serve(
            listener,
            AgentTls::default(),
            Arc::new(Log::default()),
            options,
            stop.clone(),
        ));
        assert_eq!(text(client.call(address, call(body)).await), body);
        stop.cancel();
        server.join_next().await.unwrap().unwrap();
        assert_eq!(lost.recv().await, Some(address));
    }
}

/// Otherwise the system would deliver it once a dead link works again, over what was written meanwhile.
#[tokio::test]
async fn what_was_not_delivered_is_taken_back() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let client = Client::new(ClientOptions { own: None, lost: Arc::new(|_| {}) });
    let accept = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        Hello::accept(&mut stream, |_| None).await.unwrap();
        stream.peek(&mut [0]).await.unwrap();
        stream
    };
    let mut stream = tokio::select! {
        stream = accept => stream,
        answer = client.call(address, call("echo")) => panic!("{answer:?}"),
    };
    drop(client);
    let ended = stream.read_to_end(&mut Vec::new()).await;
    assert_eq!(ended.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}
