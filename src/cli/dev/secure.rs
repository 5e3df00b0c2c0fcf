//! `-secure` → keys, certificates and a token in the cluster's folder, and for each agent a file that has it use them.
//!
//! A cluster that was started so stays so: its folder says it.

use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use fs_err as fs;
use lictor_base::tls::create::{self, CertificateAuthority, CertificateSubject};
use uuid::Uuid;

use crate::cli::dev::folder::Folder;
use crate::cli::dev::place::{ListenAddresses, USUAL_HTTP};
use crate::cli::fault::Fault;
use crate::cli::keygen;
use crate::cli::tls::{refused, term, write};

/// What protects a cluster.
pub(super) struct Protection {
    folder: PathBuf,
    /// Its owner may do everything.
    pub(super) token: String,
}

impl Protection {
    /// The one of a cluster that was started with it.
    pub(super) fn of(folder: &Folder) -> Option<Self> {
        let folder = folder.data("secure");
        let token = fs::read_to_string(folder.join("token")).ok()?;
        Some(Self { folder, token })
    }

    /// Makes it for these agents, unless it is there.
    pub(super) fn prepare(folder: &Folder, places: &[ListenAddresses]) -> Result<Self, Fault> {
        if let Some(known) = Self::of(folder) {
            return Ok(known);
        }
        let path = folder.data("secure");
        if path.exists() {
            // A start that was interrupted left it.
            fs::remove_dir_all(&path).map_err(Fault::File)?;
        }
        // Whatever the cluster's folder allows: nobody else may read what is in here.
        std::fs::DirBuilder::new().mode(0o700).create(&path).map_err(Fault::File)?;
        let at = |name: &str| path.join(name);
        let (ca, ca_key) = (at(CA_FILE), at("consul-agent-ca-key.pem"));
        let created = create::create_ca("lictor dev", &[], term(DAYS)).map_err(refused)?;
        write(&created, &ca, &ca_key)?;
        let authority = CertificateAuthority::read(&ca, &ca_key).map_err(refused)?;
        let protection = Self { folder: path.clone(), token: Uuid::new_v4().to_string() };
        let key = keygen::key();
        for place in places {
            let ListenAddresses { name, datacenter, address, .. } = place;
            let role = if place.is_client { "client" } else { "server" };
            let subject = CertificateSubject {
                names: vec![format!("{role}.{datacenter}.consul"), "localhost".to_owned()],
                addresses: vec![(*address).into(), Ipv4Addr::LOCALHOST.into()],
                is_server: true,
            };
            let created = authority.issue(subject, term(DAYS)).map_err(refused)?;
            let (certificate, own_key) =
                (at(&format!("{name}.pem")), at(&format!("{name}-key.pem")));
            write(&created, &certificate, &own_key)?;
            let text = protection.config(place, &key, [&ca, &certificate, &own_key]);
            fs::write(at(&format!("{name}.hcl")), text).map_err(Fault::File)?;
        }
        // The last file: without it the next start begins anew.
        fs::write(at("token"), &protection.token).map_err(Fault::File)?;
        Ok(protection)
    }

    fn config(
        &self,
        place: &ListenAddresses,
        key: &str,
        [ca, certificate, own_key]: [&Path; 3],
    ) -> String {
        let https = https_port(place.http).map_or(-1, i32::from);
        let shown = |path: &Path| path.display().to_string();
        let (ca, certificate, own_key) = (shown(ca), shown(certificate), shown(own_key));
        let token = &self.token;
        format!(
            "encrypt = {key:?}\n\
             ca_file = {ca:?}\n\
             cert_file = {certificate:?}\n\
             key_file = {own_key:?}\n\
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

    /// The file that an agent starts with.
    pub(super) fn file(&self, agent: &str) -> PathBuf {
        self.folder.join(format!("{agent}.hcl"))
    }

    /// What a terminal needs to use the cluster whose first agent answers at this port.
    pub(super) fn lines_to_export(&self, address: Ipv4Addr, http: u16) -> String {
        let ca = self.folder.join(CA_FILE);
        let mut lines = vec![
            format!("  export CONSUL_HTTP_TOKEN={}", self.token),
            format!("  export CONSUL_CACERT={}", ca.display()),
        ];
        if let Some(port) = https_port(http) {
            lines.push(format!("  export CONSUL_HTTP_ADDR=https://{address}:{port}"));
        }
        lines.join("\n") + "\n"
    }
}

/// An agent with the usual ports has an address of its own, where the usual port of HTTPS is free too.
fn https_port(http: u16) -> Option<u16> {
    (http == USUAL_HTTP).then_some(8501)
}

const CA_FILE: &str = "consul-agent-ca.pem";

/// Days that the certificates are valid.
const DAYS: u32 = 365;
