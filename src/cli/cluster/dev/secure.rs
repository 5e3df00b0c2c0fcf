//! Implements `lictor dev -secure`: creates keys, certificates, a token and a configuration file
//! for each agent.
//!
//! The files stay in the cluster directory, so a secure cluster remains secure after a restart.

use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use fs_err as fs;
use lictor_base::tls::create::{self, CertificateAuthority, CertificateSubject};
use lictor_base::util::terminal::quote_for_shell;
use uuid::Uuid;

use crate::cluster::dev::addresses::{DEFAULT_HTTP_PORT, ListenAddresses};
use crate::cluster::dev::cluster_dir::ClusterDir;
use crate::error::CliError;
use crate::security::keygen;
use crate::security::tls::{tls_to_cli_error, validity_from_now, write_pem_files};

/// The credentials of a secure dev cluster.
pub(super) struct ClusterSecurity {
    dir: PathBuf,
    /// The secret of the initial management token.
    pub(super) token: String,
}

impl ClusterSecurity {
    /// Loads the credentials, or returns `None` if the cluster was not created with `-secure`.
    pub(super) fn load(dir: &ClusterDir) -> Option<Self> {
        let dir = dir.data_dir("secure");
        let token = fs::read_to_string(dir.join("token")).ok()?;
        Some(Self { dir, token })
    }

    /// Loads the credentials, or creates them for `agents` if they do not exist.
    pub(super) fn load_or_create(
        dir: &ClusterDir,
        agents: &[ListenAddresses],
    ) -> Result<Self, CliError> {
        if let Some(existing) = Self::load(dir) {
            return Ok(existing);
        }
        let path = dir.data_dir("secure");
        if path.exists() {
            // Remove the incomplete files of an interrupted start.
            fs::remove_dir_all(&path).map_err(CliError::File)?;
        }
        // Only the owner may read the secrets, regardless of the cluster directory's permissions.
        std::fs::DirBuilder::new().mode(0o700).create(&path).map_err(CliError::File)?;
        let path_to = |name: &str| path.join(name);
        let ca = path_to(CA_FILE);
        let ca_key = path_to("consul-agent-ca-key.pem");
        let created = create::create_ca("lictor dev", &[], validity_from_now(CERT_VALIDITY_DAYS))
            .map_err(tls_to_cli_error)?;
        write_pem_files(&created, &ca, &ca_key)?;
        let authority = CertificateAuthority::read(&ca, &ca_key).map_err(tls_to_cli_error)?;
        let security = Self { dir: path.clone(), token: Uuid::new_v4().to_string() };
        let key = keygen::generate_key();
        for agent in agents {
            let ListenAddresses { name, datacenter, address, .. } = agent;
            let role = if agent.is_client { "client" } else { "server" };
            let subject = CertificateSubject {
                names: vec![format!("{role}.{datacenter}.consul"), "localhost".to_owned()],
                addresses: vec![(*address).into(), Ipv4Addr::LOCALHOST.into()],
                is_server: true,
            };
            let created = authority
                .issue(subject, validity_from_now(CERT_VALIDITY_DAYS))
                .map_err(tls_to_cli_error)?;
            let certificate = path_to(&format!("{name}.pem"));
            let key_file = path_to(&format!("{name}-key.pem"));
            write_pem_files(&created, &certificate, &key_file)?;
            let text = security.render_agent_config(agent, &key, [&ca, &certificate, &key_file]);
            fs::write(path_to(&format!("{name}.hcl")), text).map_err(CliError::File)?;
        }
        // Write the token last: if it is missing, the next start recreates all files.
        fs::write(path_to("token"), &security.token).map_err(CliError::File)?;
        Ok(security)
    }

    fn render_agent_config(
        &self,
        agent: &ListenAddresses,
        key: &str,
        [ca, certificate, key_file]: [&Path; 3],
    ) -> String {
        let https = choose_https_port(agent.http).map_or(-1, i32::from);
        let display = |path: &Path| path.display().to_string();
        let ca = display(ca);
        let certificate = display(certificate);
        let key_file = display(key_file);
        let token = &self.token;
        format!(
            "encrypt = {key:?}\n\
             ca_file = {ca:?}\n\
             cert_file = {certificate:?}\n\
             key_file = {key_file:?}\n\
             verify_incoming_rpc = true\n\
             verify_server_hostname = true\n\
             ports {{ https = {https} }}\n\
             acl {{\n  \
               enabled = true\n  \
               default_policy = \"deny\"\n  \
               dns_reads_all = true\n  \
               tokens {{ initial_management = {token:?} agent = {token:?} }}\n\
             }}\n"
        )
    }

    pub(super) fn agent_config_path(&self, agent: &str) -> PathBuf {
        self.dir.join(format!("{agent}.hcl"))
    }

    /// Formats the `export` lines that a shell needs to use the cluster, given the first agent's
    /// HTTP address and port.
    pub(super) fn format_env_exports(&self, address: Ipv4Addr, http: u16) -> String {
        let ca = self.dir.join(CA_FILE);
        let mut lines = vec![
            format!("  export CONSUL_HTTP_TOKEN={}", self.token),
            format!("  export CONSUL_CACERT={}", quote_for_shell(&ca.to_string_lossy())),
        ];
        if let Some(port) = choose_https_port(http) {
            lines.push(format!("  export CONSUL_HTTP_ADDR=https://{address}:{port}"));
        }
        lines.join("\n") + "\n"
    }
}

/// Returns the HTTPS port for a dev agent whose HTTP port is `http`: 8501 if that is the default,
/// and otherwise `None`. An agent on another HTTP port shares 127.0.0.1 with other agents, so 8501
/// may be taken.
fn choose_https_port(http: u16) -> Option<u16> {
    (http == DEFAULT_HTTP_PORT).then_some(8501)
}

const CA_FILE: &str = "consul-agent-ca.pem";

const CERT_VALIDITY_DAYS: u32 = 365;
