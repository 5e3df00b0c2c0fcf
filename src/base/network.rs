//! Opens TCP connections on the operating system's network, or on the simulator's.
//!
//! TLS and every protocol run on a [`TcpConnection`], so the simulator replaces only the socket.

use std::fmt::Debug;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};

/// The network on which an agent opens its connections.
#[derive(Clone, Debug, Default)]
pub enum Network {
    #[default]
    System,
    Simulated(Arc<dyn SimulatedNetwork>),
}

/// One host's access to a simulated network.
pub trait SimulatedNetwork: Debug + Send + Sync {
    fn connect(&self, to: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn SimulatedStream>>>;

    /// Sends a GET request, because reqwest can only use the system's sockets.
    fn fetch(&self, url: reqwest::Url) -> BoxFuture<'_, io::Result<reqwest::Response>>;

    /// Resolves a host name or an IP address.
    ///
    /// # Errors
    /// Returns an error if the name is unknown.
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>>;
}

/// One end of a simulated TCP connection.
pub trait SimulatedStream: AsyncRead + AsyncWrite + Unpin + Send + Sync {
    /// Returns the next byte without consuming it, or `None` if the connection is closed.
    fn poll_peek(&self, context: &mut Context<'_>) -> Poll<Option<u8>>;
}

impl Network {
    /// Connects to `to`. On the system's network, `connect_socket` opens and configures the socket.
    ///
    /// # Errors
    /// Returns an error if the connection fails.
    pub async fn connect(
        &self,
        to: SocketAddr,
        connect_socket: impl Future<Output = io::Result<TcpStream>>,
    ) -> io::Result<TcpConnection> {
        match self {
            Self::System => connect_socket.await.map(TcpConnection::System),
            Self::Simulated(network) => network.connect(to).await.map(TcpConnection::Simulated),
        }
    }

    /// Resolves a host name or an IP address.
    ///
    /// # Errors
    /// Returns an error if the lookup fails.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        match self {
            Self::System => Ok(lookup_host((host, port)).await?.collect()),
            Self::Simulated(network) => network.resolve(host, port),
        }
    }
}

/// An open TCP connection on either network.
pub enum TcpConnection {
    System(TcpStream),
    Simulated(Box<dyn SimulatedStream>),
}

impl TcpConnection {
    /// Lets the calling runtime poll the socket. Without a free file descriptor, the previous runtime
    /// continues to do so.
    pub fn move_to_current_runtime(&mut self) {
        if let Self::System(stream) = self
            && let Ok(copy) = stream.as_fd().try_clone_to_owned()
            && let Ok(moved) = TcpStream::from_std(copy.into())
        {
            *stream = moved;
        }
    }

    /// Waits for the next byte and returns it without consuming it, or `None` at the end.
    pub(crate) async fn peek(&self) -> io::Result<Option<u8>> {
        match self {
            Self::System(stream) => {
                let mut first = [0];
                let count = stream.peek(&mut first).await?;
                Ok(first.into_iter().take(count).next())
            }
            Self::Simulated(stream) => Ok(poll_fn(|context| stream.poll_peek(context)).await),
        }
    }
}

impl From<TcpStream> for TcpConnection {
    fn from(stream: TcpStream) -> Self {
        Self::System(stream)
    }
}

/// Calls a polling method on either variant of a pinned `TcpConnection`.
macro_rules! poll_stream {
    ($connection:ident.$method:ident($($argument:ident),*)) => {
        match $connection.get_mut() {
            TcpConnection::System(stream) => Pin::new(stream).$method($($argument),*),
            TcpConnection::Simulated(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for TcpConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        poll_stream!(self.poll_read(context, buffer))
    }
}

impl AsyncWrite for TcpConnection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        poll_stream!(self.poll_write(context, buffer))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        poll_stream!(self.poll_write_vectored(context, buffers))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::System(stream) => stream.is_write_vectored(),
            Self::Simulated(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_stream!(self.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_stream!(self.poll_shutdown(context))
    }
}
