//! The files of a configuration → certificates that have ended, or end soon.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use x509_parser::time::ASN1Time;

use crate::model::time::Now;
use crate::model::tls_config::{TlsConfig, TlsFiles};
use crate::tls::{Tls, TlsFault, files};

/// When the certificates of a file end.
#[derive(Clone, Debug)]
pub(in crate::tls) struct CertificateExpiry {
    path: PathBuf,
    /// The agent's own certificate, or one that it trusts.
    is_own: bool,
    at: ASN1Time,
}

/// When the certificates in all files of a configuration end.
pub(in crate::tls) fn read(config: &TlsConfig) -> Result<Vec<CertificateExpiry>, TlsFault> {
    let mut endings = BTreeMap::new();
    for TlsFiles { ca_file, ca_path, cert_file, .. } in config.files() {
        let folder = ca_path.as_deref().map(files::in_folder).transpose()?;
        let authorities = ca_file.iter().cloned().chain(folder.into_iter().flatten());
        let own = cert_file.iter().map(|path| (path.clone(), true));
        for (path, is_own) in own.chain(authorities.map(|path| (path, false))) {
            if let Some(at) = ending_of(&path, is_own)? {
                // A file that is both is the agent's own.
                let ending = CertificateExpiry { path: path.clone(), is_own, at };
                endings.entry(path).or_insert(ending);
            }
        }
    }
    Ok(endings.into_values().collect())
}

/// An agent's own certificate needs all that lead to its issuer; of those that it trusts one is enough.
fn ending_of(path: &Path, is_own: bool) -> Result<Option<ASN1Time>, TlsFault> {
    let certificates = files::read_certificates(path)?;
    let parsed =
        certificates.iter().filter_map(|one| x509_parser::parse_x509_certificate(one).ok());
    let ends = parsed.map(|(_, parsed)| parsed.validity().not_after);
    Ok(if is_own { ends.min() } else { ends.max() })
}

impl CertificateExpiry {
    fn seconds_left(&self, now: Now) -> i64 {
        self.at.timestamp().saturating_sub(i64::try_from(now.0 / 1_000).unwrap_or(i64::MAX))
    }

    fn warning(&self, now: Now) -> Option<String> {
        let seconds = self.seconds_left(now);
        if WARNED_SECS <= seconds {
            return None;
        }
        let (path, date) = (self.path.display(), self.at);
        let advice = if self.is_own {
            "issue a new one, as `lictor tls cert create` does, and reload the agent"
        } else {
            "all certificates that it issued end with it: `lictor help security` says how to change it"
        };
        Some(if seconds < 0 {
            format!("the certificate in {path} has ended at {date}: {advice}")
        } else {
            let days = seconds / DAY_SECS;
            format!("the certificate in {path} ends in {days} days, at {date}: {advice}")
        })
    }
}

impl Tls {
    /// A line for each file whose certificate has ended, or ends within 30 days.
    #[must_use]
    pub fn ending(&self, now: Now) -> Vec<String> {
        self.0.contexts.load().endings.iter().filter_map(|ending| ending.warning(now)).collect()
    }

    /// The time until the first of this agent's own certificates ends, below 0 after that; nothing where it has none.
    #[must_use]
    pub fn seconds_left(&self, now: Now) -> Option<i64> {
        let contexts = self.0.contexts.load();
        let own = contexts.endings.iter().filter(|ending| ending.is_own);
        own.map(|ending| ending.seconds_left(now)).min()
    }
}

const DAY_SECS: i64 = 24 * 3_600;

/// A certificate that ends earlier than this is warned of.
const WARNED_SECS: i64 = 30 * DAY_SECS;
