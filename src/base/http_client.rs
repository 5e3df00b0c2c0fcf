//! Builds HTTP clients, and reads their responses within size limits.

use bytes::BytesMut;
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Response};
use rustls::ClientConfig;

use crate::util::error_chain::root_cause_message;

/// Whether a client obeys `HTTP_PROXY` and the related variables.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ProxyUse {
    Never,
    FromEnvironment,
}

/// Starts a client that follows no redirects, because they would forward credentials. Without
/// `tls`, it trusts no certificate: reading the system's takes longer than most requests.
pub fn builder(tls: Option<ClientConfig>, proxy: ProxyUse) -> ClientBuilder {
    // This fails only if the provider is already installed.
    _ = crate::tls::ring_provider().install_default();
    let builder = Client::builder().redirect(Policy::none());
    let builder = if proxy == ProxyUse::Never { builder.no_proxy() } else { builder };
    match tls {
        Some(tls) => builder.tls_backend_preconfigured(tls),
        None => builder.tls_certs_only([]),
    }
}

#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("{}", root_cause_message(.0))]
    Read(#[from] reqwest::Error),
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
}

/// Reads a response body whole or in lines, and buffers a limited part of it.
pub struct BodyReader {
    response: Response,
    bytes_max: usize,
    buffer: BytesMut,
    /// The length of the start of `buffer` that is known to contain no newline.
    searched: usize,
}

impl BodyReader {
    #[must_use]
    pub fn new(response: Response, bytes_max: usize) -> Self {
        Self { response, bytes_max, buffer: BytesMut::new(), searched: 0 }
    }

    /// # Errors
    /// Fails if the connection breaks or the body exceeds the limit.
    pub async fn read_to_end(mut self) -> Result<BytesMut, BodyError> {
        while self.read_chunk().await? {}
        Ok(self.buffer)
    }

    /// Returns the next complete line, or `None` at the end. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the connection breaks or the line exceeds the limit.
    pub async fn read_line(&mut self) -> Result<Option<BytesMut>, BodyError> {
        loop {
            let line = self.take_buffered_line();
            if line.is_some() || !self.read_chunk().await? {
                return Ok(line);
            }
        }
    }

    pub fn take_buffered_line(&mut self) -> Option<BytesMut> {
        let start = std::mem::replace(&mut self.searched, self.buffer.len());
        let offset = self.buffer.iter().skip(start).position(|byte| *byte == b'\n')?;
        self.searched = 0;
        Some(self.buffer.split_to(start + offset + 1))
    }

    /// Returns `false` at the end of the body.
    async fn read_chunk(&mut self) -> Result<bool, BodyError> {
        if self.bytes_max < self.buffer.len() {
            return Err(BodyError::TooLarge(self.bytes_max));
        }
        let Some(chunk) = self.response.chunk().await? else { return Ok(false) };
        self.buffer.extend_from_slice(&chunk);
        Ok(true)
    }
}
