//! Supplies the inception time of signatures to hickory-server, which otherwise reads the system
//! clock.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use async_trait::async_trait;
use hickory_server::net::runtime::{RuntimeProvider, Time, TokioRuntimeProvider, TokioTime};

/// A hickory runtime whose clock the caller sets. The signer only reads the clock, so the runtime
/// has no values and cannot open sockets.
#[derive(Clone, Copy)]
pub(super) enum FixedTimeRuntime {}

thread_local! {
    /// Thread-local, because [`Time::current_time`] takes no arguments.
    static UNIX_TIME_SECS: Cell<u64> = const { Cell::new(0) };
}

impl FixedTimeRuntime {
    /// Sets the time for signers on this thread.
    pub(super) fn set_time(unix_time_secs: u64) {
        UNIX_TIME_SECS.set(unix_time_secs);
    }
}

#[async_trait]
impl Time for FixedTimeRuntime {
    fn current_time() -> u64 {
        UNIX_TIME_SECS.get()
    }

    async fn delay_for(duration: Duration) {
        TokioTime::delay_for(duration).await;
    }

    async fn timeout<F: 'static + Future + Send>(
        duration: Duration,
        future: F,
    ) -> io::Result<F::Output> {
        TokioTime::timeout(duration, future).await
    }
}

impl RuntimeProvider for FixedTimeRuntime {
    type Handle = <TokioRuntimeProvider as RuntimeProvider>::Handle;
    type Timer = Self;
    type Udp = <TokioRuntimeProvider as RuntimeProvider>::Udp;
    type Tcp = <TokioRuntimeProvider as RuntimeProvider>::Tcp;

    fn create_handle(&self) -> Self::Handle {
        match *self {}
    }

    fn connect_tcp(
        &self,
        _: SocketAddr,
        _: Option<SocketAddr>,
        _: Option<Duration>,
    ) -> SocketFuture<Self::Tcp> {
        match *self {}
    }

    fn bind_udp(&self, _: SocketAddr, _: SocketAddr) -> SocketFuture<Self::Udp> {
        match *self {}
    }
}

type SocketFuture<S> = Pin<Box<dyn Future<Output = io::Result<S>> + Send>>;
