//! Tests the first start of a data directory, and the issuer's decisions.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lictor_api::fixture::{TestApi, test_api};
use lictor_base::model::cluster::enrolment::{CREDENTIALS_FILE, EnrolmentError, PrivateKeyPem};
use lictor_base::model::cluster::invitation::JoinSecret;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::supervise::LogThrottle;
use lictor_base::tls::{AgentTls, authority};
use lictor_cluster::rpc::{EnrolmentHandler as _, EnrolmentPeer};
use lictor_config::{Config, ConfigSources};
use lictor_state::acl::{Authorizer, TokenError, TokenResolver};
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{Enrolment, MachineRemove};
use lictor_state::catalog::fixture::enrolment::{agent_token, enrolment, join_token};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::cluster::pool::PoolHandle;
use crate::cluster::pool_kind::PoolKind;
use crate::cluster::unavailability::MachineRejection;
use crate::enrolment::gossip_keys::GossipKeysRequest;
use crate::enrolment::{
    CertificateError, CertificateGrant, CertificateIssuer, CertificateRequest, RequestProof,
    enrol_at_first_start, load_certificate,
};
use crate::host::SystemHost;
use crate::start::settings;

#[tokio::test]
async fn init_refuses_a_data_dir_with_raft_state() {
    let dir = tempfile::tempdir().unwrap();
    drop(lictor_cluster::raft::DataDir::open(dir.path()).unwrap());
    fs_err::create_dir_all(dir.path().join("raft")).unwrap();
    let error = first_start(dir.path(), "init = true").await.unwrap_err();
    assert!(error.contains("was set up without join tokens"), "{error}");
    for file in SECRET_FILES {
        assert!(!dir.path().join(file).exists(), "{file}");
    }
}

#[tokio::test]
async fn init_and_join_token_do_nothing_once_there_is_an_identity() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(first_start(dir.path(), "init = true").await, Ok(true));
    let read_files = || SECRET_FILES.map(|file| fs_err::read(dir.path().join(file)).unwrap());
    let before = read_files();
    fs_err::create_dir_all(dir.path().join("raft")).unwrap();
    // Neither join token is readable.
    for setting in ["init = true", r#"join_token = "x""#, r#"join_token_file = "/deleted""#] {
        assert_eq!(first_start(dir.path(), setting).await, Ok(false), "{setting}");
        assert_eq!(read_files(), before, "{setting}");
    }
}

#[tokio::test]
async fn only_an_enrolled_agent_loads_a_stored_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let load = || {
        let config = load_config(dir.path(), "");
        let tls = AgentTls::new(&config.tls, settings::server_cert_names(&config)).unwrap();
        load_certificate(&config, &tls).unwrap()
    };
    assert_eq!(first_start(dir.path(), "").await, Ok(false));
    assert_eq!(load(), None);
    assert!(!dir.path().join(CREDENTIALS_FILE).exists());

    assert_eq!(first_start(dir.path(), "init = true").await, Ok(true));
    assert_eq!(load().unwrap().certificate.unwrap().generation, 1);
}

#[tokio::test]
async fn malformed_requests_are_refused() {
    let server = IssuerHarness::new().await;
    assert_refused(server.send(b"{}".to_vec()).await, "does not understand the request");
    let request = CertificateRequest {
        signing_request: "not PEM".to_owned(),
        ..build_request(MACHINE, &server.machine_key, RequestProof::Renew)
    };
    let response = server.send(serde_json::to_vec(&request).unwrap()).await;
    assert_refused(response, "the signing request is malformed");
}

#[tokio::test]
async fn unknown_join_token_is_refused_without_a_raft_write() {
    let server = IssuerHarness::new().await;
    let count_proposals = || server.api.principals.lock().len();
    let before = count_proposals();
    for (node_id, reason) in [
        ("876bacbc-fc10-d865-ab0c-9d369d5ce926", EnrolmentError::UnknownToken.to_string()),
        ("1", "the node ID is not a UUID".to_owned()),
    ] {
        let secret = JoinSecret([7; 16]);
        let node_id = node_id.to_owned();
        let proof = RequestProof::Join { secret, node_id, is_server: false };
        assert_refused(server.request("stranger", &new_key(), proof).await, &reason);
    }
    assert_eq!(count_proposals(), before);
}

#[tokio::test]
async fn renewal_returns_no_secret() {
    let server = IssuerHarness::new().await;
    let response = server.request(MACHINE, &server.machine_key, RequestProof::Renew).await;
    for secret in [AGENT_SECRET, "PRIVATE KEY"] {
        assert!(!response.to_string().contains(secret), "{secret}");
    }
    let CertificateGrant { certificate, membership, .. } = parse_response(response).unwrap();
    assert_eq!(membership, None);
    assert_eq!((certificate.generation, certificate.lifetime), (1, LIFETIME));
}

#[tokio::test]
async fn renewal_needs_the_key_and_the_name_of_one_machine() {
    let server = IssuerHarness::new().await;
    let own = &server.machine_key;
    let other = &new_key();
    for (node, key) in [(MACHINE, other), ("stranger", other), ("stranger", own)] {
        let error = parse_response(server.request(node, key, RequestProof::Renew).await).err();
        // The agent may retry, because this server's replica could lack a recent enrolment.
        assert!(matches!(error, Some(CertificateError::Unavailable(_))), "{node}: {error:?}");
    }
}

#[tokio::test]
async fn server_without_a_leader_does_not_call_a_machine_unknown() {
    let server = IssuerHarness::new().await;
    let rejection = async || {
        let response = server.request("stranger", &new_key(), RequestProof::Renew).await;
        parse_response(response).err().unwrap().rejection()
    };
    assert_eq!(rejection().await, Some(MachineRejection::Unknown));
    server.api.isolate();
    assert_eq!(rejection().await, None);
}

#[tokio::test]
async fn removed_machine_cannot_renew() {
    let server = IssuerHarness::new().await;
    let node = NodeName::new(MACHINE).unwrap();
    server.apply(Command::MachineRemove(MachineRemove { node })).await;
    let response = server.request(MACHINE, &server.machine_key, RequestProof::Renew).await;
    assert_refused(response, &EnrolmentError::Removed.to_string());
}

#[tokio::test]
async fn gossip_keys_need_the_certificate_of_a_current_machine() {
    let server = IssuerHarness::new().await;
    let node = NodeName::new(MACHINE).unwrap();
    let request = GossipKeysRequest { gossip_keys_for: node.clone(), cluster: None };
    let request = serde_json::to_vec(&request).unwrap();
    let send = async |key| server.send_with_certificate(request.clone(), key).await;
    assert_refused(send(None).await, "needs a client certificate");
    let stranger = new_key();
    let error = parse_response(send(Some(&stranger)).await).err().unwrap();
    assert_eq!(error.rejection(), Some(MachineRejection::Unknown));
    // The machine is authorized, but this server has no gossip pool to confirm its keys.
    let error = parse_response(send(Some(&server.machine_key)).await).err().unwrap();
    assert!(error.to_string().contains("no majority of the voters"), "{error}");

    server.apply(Command::MachineRemove(MachineRemove { node })).await;
    assert_refused(send(Some(&server.machine_key)).await, &EnrolmentError::Removed.to_string());
}

#[tokio::test]
async fn auto_encrypt_needs_allow_tls() {
    let server = IssuerHarness::new().await;
    let response = server.request("app", &new_key(), auto_encrypt(Some("writer"))).await;
    assert_refused(response, "`auto_encrypt.allow_tls` is not set");
}

#[tokio::test]
async fn auto_encrypt_needs_node_write() {
    let mut server = IssuerHarness::new().await;
    server.issuer.allows_auto_encrypt = true;
    for token in [None, Some("powerless"), Some("unknown")] {
        let response = server.request("app", &new_key(), auto_encrypt(token)).await;
        assert_refused(response, "lacks `node:write`");
    }
    let response = server.request("app", &new_key(), auto_encrypt(Some("writer"))).await;
    assert_eq!(parse_response(response).unwrap().membership, None);
}

#[tokio::test]
async fn auto_encrypt_refuses_the_name_of_a_machine() {
    let mut server = IssuerHarness::new().await;
    server.issuer.allows_auto_encrypt = true;
    for node in [MACHINE, "WEB-1"] {
        let response = server.request(node, &new_key(), auto_encrypt(Some("writer"))).await;
        assert_refused(response, &EnrolmentError::NameTaken.to_string());
    }
}

/// An issuer whose catalog has a CA and the client agent [`MACHINE`].
struct IssuerHarness {
    issuer: CertificateIssuer,
    api: TestApi,
    machine_key: PrivateKeyPem,
}

impl IssuerHarness {
    async fn new() -> Self {
        let api = test_api(false, Some(1));
        let config = Config::new(false);
        let name = NodeName::new("n1").unwrap();
        let address = [127, 0, 0, 1].into();
        let status = MemberStatus::Alive;
        let own = Member { name, address, port: 8301, tags: Arc::default(), status };
        let stop = CancellationToken::new();
        let issuer = CertificateIssuer {
            allows_auto_encrypt: false,
            names: settings::server_cert_names(&config),
            alt_names: None,
            lifetime: LIFETIME,
            reader: api.reader.clone(),
            proposer: Arc::clone(&api.proposer),
            raft: None,
            members: PoolHandle::start(PoolKind::Lan, &config, own, None, 1, &stop).unwrap(),
            tokens: Arc::new(WriterTokenOnly),
            auditor: None,
            refusal_warning: LogThrottle::default(),
        };
        let server = Self { issuer, api, machine_key: new_key() };
        let ca = authority::create_authority(clock::now()).unwrap();
        server.apply(Command::AuthoritySet(Box::new(ca))).await;
        server.apply(Command::JoinTokenCreate(Box::new(join_token("invited", 2)))).await;
        let machine = Box::new(Enrolment {
            key: authority::key_digest(&server.machine_key).unwrap(),
            agent_token: agent_token(MACHINE, AGENT_SECRET),
            ..enrolment(MACHINE, Some("invited"))
        });
        server.apply(Command::Enrol(machine)).await;
        server
    }

    async fn apply(&self, command: Command) {
        let reply = self.api.proposer.propose(&Principal::Agent, command).await.unwrap();
        assert!(reply.into_result().unwrap());
    }

    async fn request(&self, node: &str, key: &PrivateKeyPem, proof: RequestProof) -> Value {
        self.send(serde_json::to_vec(&build_request(node, key, proof)).unwrap()).await
    }

    /// Passes a request to the handler of the enrolment lane, and returns the JSON response.
    async fn send(&self, request: Vec<u8>) -> Value {
        self.send_with_certificate(request, None).await
    }

    /// Sends a request on a connection whose client certificate has `key`.
    async fn send_with_certificate(&self, request: Vec<u8>, key: Option<&PrivateKeyPem>) -> Value {
        let key = key.map(|key| authority::key_digest(key).unwrap());
        let peer = EnrolmentPeer { address: ([127, 0, 0, 1], 1).into(), key };
        let response = self.issuer.handle(request.into(), peer).await;
        serde_json::from_slice(&response).unwrap()
    }
}

/// Allows everything for the secret `writer` and for the server's own tokens, which a request
/// without a token must not inherit.
struct WriterTokenOnly;

impl TokenResolver for WriterTokenOnly {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        match principal.secret() {
            Some("writer") | None => Ok(Authorizer::allow_all()),
            Some("unknown") => Err(TokenError::Unknown),
            Some(_) => Ok(Authorizer::deny_all()),
        }
    }
}

async fn first_start(data_dir: &Path, hcl: &str) -> Result<bool, String> {
    // Skip the search for an earlier cluster, which would bind the default ports.
    let config = load_config(data_dir, &format!("bootstrap_wait = \"0s\"\n{hcl}"));
    Box::pin(enrol_at_first_start(&config, &SystemHost::default()))
        .await
        .map(|identity| identity.is_some())
        .map_err(|error| error.to_string())
}

fn load_config(data_dir: &Path, hcl: &str) -> Config {
    let server = r#"server = true node_name = "s1" bind_addr = "127.0.0.1""#;
    let fragments = vec![format!("data_dir = \"{}\"\n{server}\n{hcl}", data_dir.display())];
    lictor_config::load(&ConfigSources { fragments, ..ConfigSources::default() }).unwrap().config
}

fn new_key() -> PrivateKeyPem {
    authority::generate_key().unwrap()
}

fn build_request(node: &str, key: &PrivateKeyPem, proof: RequestProof) -> CertificateRequest {
    let signing_request = authority::signing_request(key).unwrap();
    CertificateRequest { node: NodeName::new(node).unwrap(), signing_request, proof }
}

fn auto_encrypt(token: Option<&str>) -> RequestProof {
    let token = token.map(TokenSecret::new);
    RequestProof::AutoEncrypt { token, dns_names: Vec::new(), addresses: Vec::new() }
}

fn parse_response(response: Value) -> Result<CertificateGrant, CertificateError> {
    serde_json::from_value(response).unwrap()
}

#[track_caller]
fn assert_refused(response: Value, expected: &str) {
    match parse_response(response).err() {
        Some(CertificateError::Refused(reason)) => assert!(reason.contains(expected), "{reason}"),
        other => panic!("expected a refusal, got {other:?}"),
    }
}

const MACHINE: &str = "web-1";

const AGENT_SECRET: &str = "agent-secret";

const LIFETIME: Duration = Duration::from_secs(90);

const SECRET_FILES: [&str; 3] = [CREDENTIALS_FILE, "management.token", "serf/local.keyring"];
