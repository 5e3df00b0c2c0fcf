//! Allocates ports for programs whose port must be configured before they start.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// Returns a loopback address whose port is free for both UDP and TCP.
///
/// Each port is returned only once, and lies below the kernel's ephemeral range, so that no other
/// socket takes it before the program binds it.
pub(crate) fn free_address() -> SocketAddr {
    loop {
        let tried = PORTS_TRIED.fetch_add(1, Ordering::Relaxed);
        // Start at an offset derived from the PID, so that concurrent test processes use different
        // ports.
        let offset =
            std::process::id().wrapping_mul(PORTS_TRIED_MAX).wrapping_add(tried) % PORT_RANGE_SIZE;
        let port = u16::try_from(PORT_MIN + offset).unwrap();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        assert!(tried < PORTS_TRIED_MAX, "no port from {PORT_MIN} on is free");
        if UdpSocket::bind(address).is_ok() && TcpListener::bind(address).is_ok() {
            return address;
        }
    }
}

static PORTS_TRIED: AtomicU32 = AtomicU32::new(0);

/// The maximum number of ports that one test process may try.
const PORTS_TRIED_MAX: u32 = 100;

const PORT_MIN: u32 = 20_000;

/// Keeps the range below Linux's ephemeral ports, which start at 32768.
const PORT_RANGE_SIZE: u32 = 12_000;
