//! Serves the API over HTTPS, and DNS at `/dns-query` if that is enabled.
//!
//! If it is enabled, a client that offers only HTTP/2 is taken for a DNS client, and gets the limits
//! of DNS connections instead of the API.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use lictor_api::HttpCaller;
use lictor_api::router::{HttpService, ResponseFuture};
use lictor_base::accept::Accept;
use lictor_base::tls::{AgentTls, HttpProtocol};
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
            return Box::pin(Arc::clone(&self.dns).answer_api_connection(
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

    async fn handshake(self) -> io::Result<(Self::Stream, HttpProtocol)> {
        let (stream, _) = self.0.handshake().await?;
        timeout(self.1.handshake_timeout, self.1.tls.accept_https(stream)).await?
    }

    async fn handshake_for_api(self) -> io::Result<Option<(Self::Stream, HttpProtocol)>> {
        let client = self.0.peer_addr()?;
        let service = Arc::clone(&self.1);
        let (stream, protocol) = self.handshake().await?;
        if protocol != HttpProtocol::OnlyHttp2 || !service.tls.https_has_dns() {
            return Ok(Some((stream, protocol)));
        }
        Box::pin(service.dns.serve_http2(stream, client, || {
            service.api.is_endpoint_blocked(DnsStreamService::HTTPS_PATH)
        }))
        .await;
        Ok(None)
    }
}
