//! Detects a join token that is for another cluster than an enrolled agent's identity.
//!
//! An unknown CA hash alone is no proof: the token may predate several CA rotations, or follow one
//! that this agent has missed. Only the token's servers can decide.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lictor_base::model::cluster::enrolment::{AgentCredentials, Digest, IssuedCertificate};
use lictor_base::model::cluster::invitation::Invitation;
use lictor_base::tls::authority;
use lictor_cluster::rpc::{ServerTrust, TcpDialer};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::time::{Instant, timeout_at};

use crate::ServerError;
use crate::cluster::unavailability::MachineRejection;
use crate::enrolment::{CertificateError, CertificateRequest, RequestProof, request_certificate};

/// Fails if the token's servers prove its CA, and do not know this machine. The request is a
/// renewal, so it neither contains nor uses up the token's secret.
pub(super) async fn check_token_matches_identity(
    invitation: &Invitation,
    data_dir: &Path,
    dialer: &TcpDialer,
) -> Result<(), ServerError> {
    let stored = lictor_config::read_credentials(data_dir).map_err(ServerError::File)?;
    let Some(AgentCredentials { key, certificate, membership: Some(membership), .. }) = stored
    else {
        return Ok(());
    };
    if certificate.is_some_and(|it| has_authority(&it, invitation.ca_hash)) {
        return Ok(());
    }
    let node = membership.node;
    let signing_request = authority::signing_request(&key)?;
    let request = CertificateRequest { node, signing_request, proof: RequestProof::Renew };
    let trust = ServerTrust::CaHash(invitation.ca_hash);
    let ask = |server| request_certificate(server, dialer, trust, &request);
    let mut responses: FuturesUnordered<_> = invitation.servers.iter().copied().map(ask).collect();
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    let mut is_unknown = false;
    while let Ok(Some(response)) = timeout_at(deadline, responses.next()).await {
        match response {
            // Only this machine's own cluster can refuse it as removed.
            Ok(_) | Err(CertificateError::Refused(_)) => return Ok(()),
            Err(error) => is_unknown |= error.rejection() == Some(MachineRejection::Unknown),
        }
    }
    if is_unknown {
        return Err(ServerError::ForeignJoinToken(data_dir.to_owned()));
    }
    // The log has not started yet.
    let _ = writeln!(
        io::stderr(),
        "==> ignoring the join token: its CA is not in identity.json, and no server has proved that \
         CA. To enrol again, delete the contents of {}",
        data_dir.display()
    );
    Ok(())
}

/// Returns whether the chain includes the CA certificate with this hash.
fn has_authority(certificate: &IssuedCertificate, hash: Digest) -> bool {
    let chain = CertificateDer::pem_slice_iter(certificate.chain.as_bytes());
    chain.flatten().any(|it| Digest::of(&it) == hash)
}

/// The limit on the delay that a token with an unknown CA adds to a restart.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
