//! Detects configured certificates that have expired or will expire soon.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use x509_parser::time::ASN1Time;

use crate::model::config::tls::{TlsConfig, TlsFiles};
use crate::model::report::agent_problem::AgentProblem;
use crate::model::time::Now;
use crate::tls::{AgentTls, TlsError, files};

/// The expiry time of the certificates in one file.
#[derive(Clone, Debug)]
pub(in crate::tls) struct CertificateExpiry {
    path: PathBuf,
    /// Whether this is the agent's own certificate rather than a trusted CA.
    is_identity: bool,
    not_after: ASN1Time,
}

/// Reads the expiry time of every certificate file in `config`.
pub(in crate::tls) fn read_all_certificate_expiries(
    config: &TlsConfig,
) -> Result<Vec<CertificateExpiry>, TlsError> {
    let mut expiries = BTreeMap::new();
    for TlsFiles { ca_file, ca_path, cert_file, .. } in config.settings_per_protocol() {
        let dir = ca_path.as_deref().map(files::list_files).transpose()?;
        let authorities = ca_file.iter().cloned().chain(dir.into_iter().flatten());
        let identities = cert_file.iter().map(|path| (path.clone(), true));
        for (path, is_identity) in identities.chain(authorities.map(|path| (path, false))) {
            if let Some(not_after) = read_certificate_file_expiry(&path, is_identity)? {
                // If a file is configured both as the agent's certificate and as a CA, keep only
                // its entry as the agent's certificate, which comes first.
                let expiry = CertificateExpiry { path: path.clone(), is_identity, not_after };
                expiries.entry(path).or_insert(expiry);
            }
        }
    }
    Ok(expiries.into_values().collect())
}

/// Returns when a file's certificates expire: the earliest expiry for the agent's own certificate
/// chain, and the latest for a CA bundle.
fn read_certificate_file_expiry(
    path: &Path,
    is_identity: bool,
) -> Result<Option<ASN1Time>, TlsError> {
    let certificates = files::read_certificates(path)?;
    let parsed =
        certificates.iter().filter_map(|one| x509_parser::parse_x509_certificate(one).ok());
    let expiries = parsed.map(|(_, parsed)| parsed.validity().not_after);
    Ok(if is_identity { expiries.min() } else { expiries.max() })
}

impl CertificateExpiry {
    fn seconds_until_expiry(&self, now: Now) -> i64 {
        self.not_after.timestamp().saturating_sub(i64::try_from(now.0 / 1_000).unwrap_or(i64::MAX))
    }

    fn to_problem(&self, now: Now) -> Option<AgentProblem> {
        let seconds = self.seconds_until_expiry(now);
        if EXPIRY_WARNING_SECS <= seconds {
            return None;
        }
        let path = self.path.display();
        let date = self.not_after;
        let advice = if self.is_identity {
            "issue a new one, as `lictor tls cert create` does, and reload the agent"
        } else {
            "all certificates that it issued expire with it: see `lictor help encryption` for how to replace it"
        };
        let cause = if seconds < 0 {
            format!("the certificate in {path} expired at {date}")
        } else {
            format!("the certificate in {path} expires in {} days, at {date}", seconds / DAY_SECS)
        };
        Some(AgentProblem::warning(&format!("certificate {path}"), &cause, advice))
    }
}

impl AgentTls {
    /// Returns a problem for each file whose certificate has expired or expires within 30 days.
    #[must_use]
    pub fn expiry_problems(&self, now: Now) -> Vec<AgentProblem> {
        self.0.contexts.load().expiries.iter().filter_map(|expiry| expiry.to_problem(now)).collect()
    }

    /// Returns the time until the first of the agent's own certificates expires, which is negative
    /// after expiry. Returns `None` if the agent has no certificate.
    #[must_use]
    pub fn seconds_until_expiry(&self, now: Now) -> Option<i64> {
        let contexts = self.0.contexts.load();
        let identities = contexts.expiries.iter().filter(|expiry| expiry.is_identity);
        identities.map(|expiry| expiry.seconds_until_expiry(now)).min()
    }
}

const DAY_SECS: i64 = 24 * 3_600;

/// Certificates that expire within this time cause a warning.
const EXPIRY_WARNING_SECS: i64 = 30 * DAY_SECS;
