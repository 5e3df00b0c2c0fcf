//! Binds a wildcard address in both address families.
//!
//! Each family gets its own sockets, and IPv6 sockets always set `IPV6_V6ONLY`. As a result, no
//! listener sees an IPv4-mapped peer address, and the `bindv6only` sysctl has no effect.

use std::error::Error as _;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use nix::errno::Errno;

use crate::ServerError;

/// Binds the addresses of each listener. For a wildcard address it can also bind the wildcard of
/// the other address family, and collects a warning if that fails.
pub(crate) struct DualStackBinder {
    /// The `dual_stack` setting: whether binding `0.0.0.0` also binds `::`, and vice versa.
    is_dual_stack: bool,
    /// Warnings about additional wildcard addresses that could not be bound. They are logged later,
    /// because logging starts after the sockets are bound.
    pub(super) warnings: Vec<String>,
}

/// A socket or group of sockets, and the port that it is bound to.
pub(crate) type BindResult<T> = Result<(T, u16), ServerError>;

impl DualStackBinder {
    pub(crate) fn new(is_dual_stack: bool) -> Self {
        Self { is_dual_stack, warnings: Vec::new() }
    }

    /// Returns the additional address to bind if `dual_stack` is enabled: `::` if `ip` is
    /// `0.0.0.0`, and vice versa.
    ///
    /// Returns `None` if `configured` already has addresses of both families, because the
    /// additional wildcard would conflict with them.
    pub(super) fn other_family_wildcard(
        &self,
        ip: IpAddr,
        configured: &[IpAddr],
    ) -> Option<IpAddr> {
        let is_one_family = configured.iter().all(|other| other.is_ipv4() == ip.is_ipv4());
        (self.is_dual_stack && ip.is_unspecified() && is_one_family).then_some(match ip {
            IpAddr::V4(_) => Ipv6Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED.into(),
        })
    }

    /// Binds all configured addresses of a listener. Binds nothing if `port` is `None` (disabled).
    pub(crate) fn bind_all<T>(
        &mut self,
        configured: &[IpAddr],
        port: Option<u16>,
        mut open: impl FnMut(SocketAddr) -> BindResult<T>,
    ) -> Result<Vec<T>, ServerError> {
        let mut sockets = Vec::new();
        for address in configured.iter().filter_map(|ip| Some(SocketAddr::new(*ip, port?))) {
            sockets.extend(self.bind(address, configured, &mut open)?);
        }
        Ok(sockets)
    }

    /// Binds one configured address, and then its implied wildcard address on the same port.
    /// # Errors
    /// Returns the error from `open` for the configured address. A failure for the implied address
    /// is only a warning.
    pub(super) fn bind<T>(
        &mut self,
        address: SocketAddr,
        configured: &[IpAddr],
        mut open: impl FnMut(SocketAddr) -> BindResult<T>,
    ) -> Result<Vec<T>, ServerError> {
        let Some(implied) = self.other_family_wildcard(address.ip(), configured) else {
            return Ok(vec![open(address)?.0]);
        };
        let mut tries = 0;
        loop {
            let (first, port) = match open(address) {
                Err(error) if is_family_unsupported(&error) => {
                    return Ok(vec![open(SocketAddr::new(implied, address.port()))?.0]);
                }
                result => result?,
            };
            match open(SocketAddr::new(implied, port)) {
                Ok((second, _)) => return Ok(vec![first, second]),
                Err(error) if is_family_unsupported(&error) => return Ok(vec![first]),
                // The kernel chose a port that is free for IPv4 but not for IPv6, or vice versa, so
                // retry with a new port.
                Err(_) if address.port() == 0 && tries < super::BIND_TRIES_MAX => tries += 1,
                Err(error) => {
                    let cause = error.source().map_or_default(ToString::to_string);
                    let bound = SocketAddr::new(address.ip(), port);
                    self.warnings.push(format!("{error}: {cause}; listening only on {bound}"));
                    return Ok(vec![first]);
                }
            }
        }
    }
}

/// Returns whether the address family is unavailable, in the kernel or because of a sandbox such as
/// systemd's `RestrictAddressFamilies=`.
fn is_family_unsupported(error: &ServerError) -> bool {
    let ServerError::Bind { source, .. } = error else { return false };
    let errno = source.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::EAFNOSUPPORT | Errno::EPROTONOSUPPORT))
        || source.kind() == io::ErrorKind::AddrNotAvailable
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Binds on a simulated host where IPv6 fails with `errno`, and returns the addresses and the
    /// number of warnings.
    fn bind(configured: &str, is_dual_stack: bool, errno: Option<Errno>) -> (String, usize) {
        let configured: Vec<IpAddr> = configured.split(' ').map(|ip| ip.parse().unwrap()).collect();
        let mut binder = DualStackBinder::new(is_dual_stack);
        let bound = binder.bind_all(&configured, Some(53), |address| match errno {
            Some(errno) if address.is_ipv6() => {
                Err(ServerError::Bind { purpose: "DNS", address, source: errno.into() })
            }
            _ => Ok((address.ip().to_string(), address.port())),
        });
        (bound.map_or_else(|_| "error".to_owned(), |all| all.join(" ")), binder.warnings.len())
    }

    #[test]
    fn wildcard_implies_the_other_family() {
        let absent = Some(Errno::EAFNOSUPPORT);
        let taken = Some(Errno::EADDRINUSE);
        for (configured, is_dual_stack, errno, expected, warnings) in [
            ("0.0.0.0", true, None, "0.0.0.0 ::", 0),
            ("::", true, None, ":: 0.0.0.0", 0),
            ("0.0.0.0 ::", true, None, "0.0.0.0 ::", 0),
            ("0.0.0.0 ::1", true, None, "0.0.0.0 ::1", 0),
            ("127.0.0.1", true, None, "127.0.0.1", 0),
            ("0.0.0.0", false, None, "0.0.0.0", 0),
            ("::", false, None, "::", 0),
            ("0.0.0.0", true, absent, "0.0.0.0", 0),
            ("::", true, absent, "0.0.0.0", 0),
            ("::", false, absent, "error", 0),
            ("::1", true, absent, "error", 0),
            ("0.0.0.0", true, taken, "0.0.0.0", 1),
            ("::", true, taken, "error", 0),
        ] {
            let found = bind(configured, is_dual_stack, errno);
            assert_eq!(found, (expected.to_owned(), warnings), "{configured}, {errno:?}");
        }
    }

    #[test]
    fn ephemeral_port_is_free_in_both_families() {
        let wildcard = [IpAddr::from(Ipv4Addr::UNSPECIFIED)];
        let mut next_port = 40_000;
        let bound =
            DualStackBinder::new(true).bind_all(&wildcard, Some(0), |address| {
                match address.port() {
                    0 => {
                        next_port += 1;
                        Ok((next_port, next_port))
                    }
                    40_001 => Err(ServerError::Bind {
                        purpose: "DNS",
                        address,
                        source: Errno::EADDRINUSE.into(),
                    }),
                    port => Ok((port, port)),
                }
            });
        assert_eq!(bound.unwrap(), [40_002, 40_002]);
    }
}
