//! TLS for the probes that speak HTTP/2 by themselves: a connection → an encrypted one.

use std::sync::Arc;

use lictor_base::model::definition::Tls;
use lictor_base::tls::{TlsFault, Trusted, client_config};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// What all such probes share. Each half is made when it is first needed: reading the machine's root
/// certificates costs time and memory.
#[derive(Debug, Default)]
pub(super) struct TlsClients {
    verifying: OnceCell<Arc<ClientConfig>>,
    /// Takes any certificate (`tls_skip_verify`).
    trusting: OnceCell<Arc<ClientConfig>>,
}

impl TlsClients {
    /// Encrypts a connection to a host, for HTTP/2.
    pub(super) async fn connect(
        &self,
        tls: &Tls,
        host: &str,
        stream: TcpStream,
    ) -> Result<TlsStream<TcpStream>, String> {
        let name = tls.server_name.as_deref().unwrap_or(host);
        let server_name = ServerName::try_from(name.to_owned())
            .map_err(|_| format!("`{name}` is no name of a TLS server"))?;
        let config = self.config(tls.skip_verify).await?;
        let connecting = TlsConnector::from(config).connect(server_name, stream);
        connecting.await.map_err(|fault| fault.to_string())
    }

    async fn config(&self, is_trusting: bool) -> Result<Arc<ClientConfig>, String> {
        let cell = if is_trusting { &self.trusting } else { &self.verifying };
        let made = cell.get_or_try_init(|| async move {
            // Root certificates are read from disk: not on an async thread.
            let made = tokio::task::spawn_blocking(move || build(is_trusting)).await;
            made.map_err(|fault| fault.to_string())?.map_err(|fault| fault.to_string())
        });
        made.await.cloned()
    }
}

fn build(is_trusting: bool) -> Result<Arc<ClientConfig>, TlsFault> {
    let trusted = if is_trusting { Trusted::Anybody } else { Trusted::Machine };
    let mut config = client_config(trusted, None)?;
    // RFC 9113 §3.2: what HTTP/2 is called in TLS.
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}
