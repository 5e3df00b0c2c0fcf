//! Serves the API over HTTPS, and DNS at `/dns-query` if that is enabled.
//!
//! HTTP/2 is used only for DNS, and is negotiated only with clients that do not offer HTTP/1.1. An
//! API connection therefore carries one request at a time, so the connection limits also bound the
//! number of concurrent API requests.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use lictor_api::HttpCaller;
use lictor_api::router::{HttpService, ResponseFuture};
use lictor_base::accept::Accept;
use lictor_base::tls::{ALPN_HTTP2, AgentTls};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

use crate::dns::DnsStreamService;
use crate::http::{HttpServerContext, IncomingConnection};

pub(super) async fn serve(
    listener: TcpListener,
    tls: AgentTls,
    handshake_timeout: Duration,
    dns: Arc<DnsStreamService>,
    server: HttpServerContext,
) {
    let service = Arc::new(HttpsService { tls, handshake_timeout, api: server.api, dns });
    super::serve(
        HttpsListener(listener, Arc::clone(&service)),
        HttpServerContext { api: service, ..server },
    )
    .await;
}

/// The TLS configuration and request handlers of one HTTPS listener.
struct HttpsService {
    tls: AgentTls,
    handshake_timeout: Duration,
    api: Arc<dyn HttpService>,
    dns: Arc<DnsStreamService>,
}

impl HttpService for HttpsService {
    fn respond(&self, request: Request, caller: HttpCaller) -> ResponseFuture {
        if DnsStreamService::is_doh_request(&request) && self.tls.https_has_dns() {
            let is_blocked = self.api.is_endpoint_blocked(request.uri().path());
            return Box::pin(Arc::clone(&self.dns).answer_http1(
                request,
                caller.client,
                is_blocked,
            ));
        }
        self.api.respond(request, caller)
    }
}

struct HttpsListener(TcpListener, Arc<HttpsService>);

impl Accept for HttpsListener {
    type Stream = (TcpStream, Arc<HttpsService>);
    type Peer = SocketAddr;

    async fn accept_connection(&self) -> io::Result<(Self::Stream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        Ok(((stream, Arc::clone(&self.1)), peer))
    }
}

impl IncomingConnection for (TcpStream, Arc<HttpsService>) {
    type Stream = TlsStream<TcpStream>;

    async fn handshake(self) -> io::Result<Self::Stream> {
        let stream = self.0.handshake().await?;
        timeout(self.1.handshake_timeout, self.1.tls.accept_https(stream)).await?
    }

    async fn handshake_for_api(self) -> io::Result<Option<Self::Stream>> {
        let (client, service) = (self.0.peer_addr()?, Arc::clone(&self.1));
        let stream = self.handshake().await?;
        if stream.get_ref().1.alpn_protocol() != Some(ALPN_HTTP2) {
            return Ok(Some(stream));
        }
        Box::pin(service.dns.serve_http2(stream, client, || {
            service.api.is_endpoint_blocked(DnsStreamService::HTTPS_PATH)
        }))
        .await;
        Ok(None)
    }
}
