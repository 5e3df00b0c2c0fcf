//! Tests `init`, join tokens, `auto_encrypt` and the settings from the identity file.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use expect_test::expect;
use fs_err as fs;
use lictor_base::model::cluster::enrolment::{
    AgentCredentials, Authority, CREDENTIALS_FILE, Founding, Membership, PrivateKeyPem,
    ServerAddress,
};
use lictor_base::model::cluster::gossip_key::GossipKey;
use lictor_base::model::config::tls::Issuance;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::principal::TokenSecret;
use lictor_base::model::time::Now;
use lictor_base::platform::fixture::run_unprivileged;
use lictor_state::acl::DefaultPolicy;

use crate::{ConfigSources, JoinTokenSource, load, validate};

#[test]
fn identity_file_provides_the_settings() {
    let dir = tempfile::tempdir().unwrap();
    write_identity(dir.path(), false);
    let hcl = r#"join_token_file = "/deleted" domain = "Corp." retry_join = ["s9"]"#;
    let config = load(&sources(dir.path(), hcl)).unwrap().config;
    assert!(config.enrolment.is_enrolled && !config.enrolment.init);
    assert!(config.server && !config.bootstrap && config.encryption.is_some());
    assert!(config.acl.enabled && config.acl.dns_reads_all);
    assert_eq!(config.acl.default_policy, DefaultPolicy::Deny);
    assert_eq!(config.acl.tokens.agent, Some(TokenSecret::new("agent-secret")));
    assert_eq!(config.acl.tokens.initial_management, None);
    assert_eq!(config.tls.issuance, Issuance::Enrolled);
    assert!(config.tls.rpc.verify_incoming && !config.tls.https.verify_incoming);
    assert!(config.tls.verify_outgoing && config.tls.verify_server_hostname);
    let json = config.debug_json();
    assert_eq!(json["NodeName"], "s1");
    assert_eq!(json["Datacenter"], "east");
    assert_eq!(json["RetryJoinLAN"].to_string(), r#"["s9","[::1]:8301"]"#);
}

#[test]
fn progress_of_init_changes_no_setting() {
    let dir = tempfile::tempdir().unwrap();
    let sources = sources(dir.path(), "server = true init = true bootstrap_expect = 3");
    let first = load(&sources).unwrap();
    assert!(first.config.enrolment.init && first.config.bootstrap);
    assert_eq!(first.warnings.len(), 1, "{:?}", first.warnings);
    for is_founding in [true, false] {
        write_identity(dir.path(), is_founding);
        let next = load(&sources).unwrap();
        assert!(first.outline.diff(&next.outline).is_empty());
        assert_eq!((next.config.bootstrap, next.config.bootstrap_expect), (is_founding, 0));
        assert_eq!(next.config.acl.tokens.initial_management.is_some(), is_founding);
        assert!(!format!("{next:?}{}", next.config.debug_json()).contains("-secret"));
    }
}

#[test]
fn join_token_takes_precedence_over_init() {
    let dir = tempfile::tempdir().unwrap();
    for extra in ["", "bootstrap_expect = 1", "bootstrap_expect = 3"] {
        let hcl = format!(r#"server = true init = true join_token = "x" {extra}"#);
        let config = load(&sources(dir.path(), &hcl)).unwrap().config;
        assert!(!config.enrolment.init && config.enrolment.join_token.is_some(), "{extra}");
        assert_eq!((config.bootstrap, config.bootstrap_expect), (false, 0), "{extra}");
    }
}

#[test]
fn contradictions_fail_before_and_after_enrolment() {
    let new = tempfile::tempdir().unwrap();
    let enrolled = tempfile::tempdir().unwrap();
    write_identity(enrolled.path(), false);
    for setting in [
        "run_without_protection = true",
        "encrypt_verify_incoming = false",
        "acl { enabled = false }",
        r#"acl { default_policy = "allow" }"#,
        r#"acl { tokens { agent = "x" } }"#,
        r#"acl_master_token = "x""#,
        r#"datacenter = "east" primary_datacenter = "west""#,
        "auto_encrypt { allow_tls = true }",
        r#"ca_file = "ca.pem""#,
        "verify_incoming = false",
        "tls { internal_rpc { verify_server_hostname = false } }",
    ] {
        for dir in [&new, &enrolled] {
            let errors = errors(dir.path(), &format!("join_token = \"x\" {setting}"));
            assert!(errors.contains("conflicts with enrolment"), "{setting}: {errors}");
        }
    }
}

#[test]
fn first_start_rejects_conflicting_modes() {
    let dir = tempfile::tempdir().unwrap();
    let cases = [
        "init = true",
        r#"server = true bootstrap = true join_token = "x""#,
        r#"join_token = "x" join_token_file = "y""#,
        r#"join_token = "x" encrypt = "a2tra2tra2tra2tra2traw==""#,
        r#"join_token = "x" import_dir = "/consul""#,
        r#"join_token = "x" verify_incoming = true"#,
        r#"server = true init = true retry_join_wan = ["10.2.0.1"]"#,
    ];
    expect![[r#"
        `init` requires `server`
        `bootstrap` would start a separate cluster, so it cannot be combined with a join token
        `join_token_file` cannot be combined with `join_token`
        `encrypt` cannot be combined with `init` or a join token, which provide the gossip key
        `import_dir` cannot be combined with `init` or a join token, which provide a new identity
        `verify_incoming` needs `tls.https.ca_file` to verify HTTPS clients
        `retry_join_wan` cannot be combined with `init` or a join token: such a cluster cannot be federated with another datacenter (`lictor help clusters`)
    "#]]
    .assert_eq(&cases.map(|hcl| errors(dir.path(), hcl)).concat());
}

#[test]
fn enrolled_names_are_fixed_but_recovery_is_allowed() {
    let dir = tempfile::tempdir().unwrap();
    write_identity(dir.path(), false);
    expect![[r#"
        `node_name` is `s2`, but this agent enrolled with `s1`
        `server` is `false`, but this agent enrolled with `true`
    "#]]
    .assert_eq(&errors(dir.path(), r#"node_name = "s2" server = false"#));
    let recovery = sources(dir.path(), r#"bootstrap = true join_token = "x""#);
    assert!(load(&recovery).unwrap().config.bootstrap);
}

#[test]
fn only_an_agent_must_be_able_to_read_the_identity() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join(CREDENTIALS_FILE);
    fs::write(&file, r#"{"renew_at": "hunter2"}"#).unwrap();
    let damaged = errors(dir.path(), "");
    assert!(damaged.contains("is damaged") && !damaged.contains("hunter2"), "{damaged}");
    write_identity(dir.path(), false);
    fs::set_permissions(&file, std::fs::Permissions::from_mode(0o000)).unwrap();
    let sources = sources(dir.path(), r#"join_token = "x""#);
    run_unprivileged(|| validate(&sources).unwrap()).unwrap();
    let denied = run_unprivileged(|| errors(dir.path(), r#"join_token = "x""#)).unwrap();
    assert!(denied.to_lowercase().contains("permission denied"), "{denied}");
}

#[test]
fn join_token_appears_in_no_output() {
    let dir = tempfile::tempdir().unwrap();
    let token = "lictor1_hunter2hunter2hunter2";
    let loaded = load(&sources(dir.path(), &format!("join_token = \"{token}\""))).unwrap();
    let invalid = loaded.config.enrolment.join_token.as_ref().unwrap().read().err().unwrap();
    let misplaced = JoinTokenSource::File(token.into()).read().err().unwrap();
    let output = format!("{loaded:?} {} {invalid} {misplaced}", loaded.config.debug_json());
    assert!(!output.contains("hunter2"), "{output}");
}

#[test]
fn auto_encrypt_client_needs_no_certificate_file() {
    let dir = tempfile::tempdir().unwrap();
    let hcl = r#"ca_file = "ca.pem" verify_incoming = true ports { https = 8501 }
        auto_encrypt { tls = true dns_san = ["a.test"] ip_san = ["10.0.0.1"] }"#;
    let loaded = load(&sources(dir.path(), hcl)).unwrap();
    let dns_san = vec!["a.test".to_owned()];
    let ip_san = vec!["10.0.0.1".parse().unwrap()];
    assert_eq!(loaded.config.tls.issuance, Issuance::AutoEncryptClient { dns_san, ip_san });
    assert!(loaded.config.tls.verify_outgoing);
    assert_eq!((loaded.config.ports.https, loaded.warnings.len()), (Some(8501), 0));
}

#[test]
fn auto_config_fails_validation_but_not_startup() {
    let dir = tempfile::tempdir().unwrap();
    let client = sources(dir.path(), "auto_config { enabled = true }");
    let error = validate(&client).unwrap_err().to_string();
    for text in [error, load(&client).unwrap().warnings.concat()] {
        assert!(text.contains("is not supported") && text.contains("use a join token"), "{text}");
    }
    validate(&sources(dir.path(), "server = true auto_config { enabled = true }")).unwrap();
}

#[test]
fn ineffective_auto_encrypt_settings_are_warnings() {
    let dir = tempfile::tempdir().unwrap();
    for hcl in [
        "auto_encrypt { tls = true }",
        r#"cert_file = "a.pem" key_file = "a.key" auto_encrypt { tls = true }"#,
        "auto_encrypt { allow_tls = true }",
        "server = true auto_encrypt { tls = true }",
        "server = true auto_encrypt { allow_tls = true }",
    ] {
        let loaded = load(&sources(dir.path(), hcl)).unwrap();
        assert_eq!(loaded.config.tls.issuance, Issuance::Files, "{hcl}");
        assert!(!loaded.config.tls.verify_outgoing, "{hcl}");
        assert!(loaded.warnings.concat().contains("has no effect"), "{hcl}");
    }
    let own = r#"ca_file = "ca.pem" cert_file = "a.pem" key_file = "a.key" verify_incoming = true
        auto_encrypt { tls = true }"#;
    assert!(load(&sources(dir.path(), own)).unwrap().config.tls.rpc.cert_file.is_some());
}

#[test]
fn single_server_of_the_package_explains_how_to_enrol() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("lictor.d/single.hcl");
    fs::create_dir(file.parent().unwrap()).unwrap();
    fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.deb/config/single.hcl"), &file).unwrap();
    for hcl in ["server = true init = true", r#"server = true join_token_file = "token""#] {
        let sources = ConfigSources { paths: vec![file.clone()], ..sources(dir.path(), hcl) };
        let error = load(&sources).unwrap_err().to_string();
        assert!(error.contains("single.hcl:") && error.contains("delete this file"), "{error}");
    }
}

fn sources(data_dir: &Path, hcl: &str) -> ConfigSources {
    let fragments = vec![format!("data_dir = \"{}\"\n{hcl}", data_dir.display())];
    ConfigSources { fragments, ..ConfigSources::default() }
}

/// Returns the messages of the errors, one per line.
fn errors(data_dir: &Path, hcl: &str) -> String {
    let errors = load(&sources(data_dir, hcl)).unwrap_err().errors;
    errors.into_iter().map(|error| error.message + "\n").collect()
}

fn write_identity(data_dir: &Path, is_founding: bool) {
    let key = PrivateKeyPem("key-secret".to_owned());
    let server = ServerAddress { ip: "::1".parse().unwrap(), rpc_port: 8300, gossip_port: 8301 };
    let membership = Membership {
        node: NodeName::new("s1").unwrap(),
        is_server: true,
        datacenter: Datacenter::new("east").unwrap(),
        domain: "corp".to_owned(),
        gossip_keys: vec![GossipKey::from_bytes(&[7; 32]).unwrap()],
        agent_token: TokenSecret::new("agent-secret"),
        servers: vec![server],
    };
    let authority = Authority {
        generation: 1,
        certificate: String::new(),
        key: key.clone(),
        created: Now::default(),
        retired: Vec::new(),
    };
    let founding = Founding { authority, management_token: TokenSecret::new("management-secret") };
    let credentials = AgentCredentials {
        key,
        certificate: None,
        renew_at: Now::default(),
        membership: Some(membership),
        founding: is_founding.then_some(founding),
    };
    fs::write(data_dir.join(CREDENTIALS_FILE), serde_json::to_vec(&credentials).unwrap()).unwrap();
}
