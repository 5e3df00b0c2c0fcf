//! Attributes failed handshakes with a server to a wrong clock.

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::CertificateError;
use rustls::pki_types::UnixTime;

use crate::model::time::Now;

/// The servers for which a wrong clock was logged, and with which no handshake has succeeded since.
#[derive(Default)]
pub(in crate::tls) struct ClockWarnings(Mutex<BTreeSet<SocketAddr>>);

impl ClockWarnings {
    /// Returns whether the warning about `server` is new.
    pub(in crate::tls) fn insert(&self, server: SocketAddr) -> bool {
        let mut servers = self.0.lock();
        if SERVERS_MAX <= servers.len() && !servers.contains(&server) {
            servers.pop_first();
        }
        servers.insert(server)
    }

    pub(in crate::tls) fn remove(&self, server: SocketAddr) {
        self.0.lock().remove(&server);
    }
}

/// Explains a handshake error that points to a wrong clock. An expired certificate does so only if
/// the server `renews_itself`. The message omits the current time, so that a retry repeats it.
pub(in crate::tls) fn explain(error: &io::Error, renews_itself: bool) -> Option<String> {
    let error = error.get_ref().and_then(<dyn Error + Send + Sync>::downcast_ref::<rustls::Error>);
    let date = |time: &UnixTime| Now(0).after(Duration::from_secs(time.as_secs()));
    let rustls::Error::InvalidCertificate(error) = error? else { return None };
    match error {
        CertificateError::NotValidYetContext { not_before, .. } => Some(format!(
            "a clock is wrong: the server's certificate is not valid before {}, so this host's \
             clock is slow, or the issuer's was fast",
            date(not_before)
        )),
        CertificateError::ExpiredContext { not_after, .. } if renews_itself => Some(format!(
            "a clock is probably wrong: the server's certificate expired at {}, so this host's \
             clock is fast, or the server's is slow, or the server cannot renew",
            date(not_after)
        )),
        _ => None,
    }
}

const SERVERS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_validity_errors_point_to_a_clock() {
        let [time, date] = [0, 60].map(|it| UnixTime::since_unix_epoch(Duration::from_secs(it)));
        let message = |error, renews_itself| {
            explain(&io::Error::other(rustls::Error::InvalidCertificate(error)), renews_itself)
        };
        let early = CertificateError::NotValidYetContext { time, not_before: date };
        assert!(message(early, false).unwrap().contains("not valid before 1970-01-01T00:01:00Z"));
        let late = CertificateError::ExpiredContext { time: date, not_after: time };
        assert!(message(late.clone(), true).unwrap().contains("expired at 1970-01-01T00:00:00Z"));
        assert_eq!(message(late, false), None);
        assert_eq!(message(CertificateError::UnknownIssuer, true), None);
    }

    #[test]
    fn warning_repeats_only_after_a_successful_handshake() {
        let warnings = ClockWarnings::default();
        let server = ([127, 0, 0, 1], 8300).into();
        assert_eq!([warnings.insert(server), warnings.insert(server)], [true, false]);
        warnings.remove(server);
        assert!(warnings.insert(server));
    }
}
