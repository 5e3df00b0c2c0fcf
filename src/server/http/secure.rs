//! Connections of HTTPS → the API, and DNS at `/dns-query` where that is switched on.
//!
//! HTTP/2 carries DNS alone. Only clients that offer nothing else get it, so the limits on connections go on bounding the
//! requests of the API.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::Request;
use lictor_api::HttpCaller;
use lictor_api::router::{HttpService, ResponseFuture};
use lictor_base::accept::Accept;
use lictor_base::model::limits::TLS_HANDSHAKE_TIMEOUT;
use lictor_base::tls::{ALPN_HTTP2, AgentTls};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

use crate::server::dns::StreamService;
use crate::server::http::{Hall, HttpArrival};

pub(super) async fn serve(
    listener: TcpListener,
    tls: AgentTls,
    dns: Arc<StreamService>,
    hall: Hall,
) {
    let port = Arc::new(SecurePort { tls, api: hall.api, dns });
    super::serve(SecureListener(listener, Arc::clone(&port)), Hall { api: port, ..hall }).await;
}

/// What the connections of one listener are opened with and answered by.
struct SecurePort {
    tls: AgentTls,
    api: Arc<dyn HttpService>,
    dns: Arc<StreamService>,
}

impl HttpService for SecurePort {
    fn respond(&self, request: Request, caller: HttpCaller) -> ResponseFuture {
        if StreamService::is_asked_by(&request) && self.tls.https_has_dns() {
            let is_blocked = self.api.is_blocked(request.uri().path());
            return Box::pin(Arc::clone(&self.dns).answer_http1(
                request,
                caller.client,
                is_blocked,
            ));
        }
        self.api.respond(request, caller)
    }
}

struct SecureListener(TcpListener, Arc<SecurePort>);

impl Accept for SecureListener {
    type Stream = (TcpStream, Arc<SecurePort>);
    type Peer = SocketAddr;

    async fn accept(&self) -> io::Result<(Self::Stream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        Ok(((stream, Arc::clone(&self.1)), peer))
    }
}

impl HttpArrival for (TcpStream, Arc<SecurePort>) {
    type Stream = TlsStream<TcpStream>;

    async fn open(self) -> io::Result<Self::Stream> {
        let stream = self.0.open().await?;
        timeout(TLS_HANDSHAKE_TIMEOUT, self.1.tls.accept_https(stream)).await?
    }

    async fn admit(self) -> io::Result<Option<Self::Stream>> {
        let (client, port) = (self.0.peer_addr()?, Arc::clone(&self.1));
        let stream = self.open().await?;
        if stream.get_ref().1.alpn_protocol() != Some(ALPN_HTTP2) {
            return Ok(Some(stream));
        }
        Box::pin(
            port.dns.serve_http2(stream, client, || port.api.is_blocked(StreamService::HTTPS_PATH)),
        )
        .await;
        Ok(None)
    }
}
