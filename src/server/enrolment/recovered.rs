//! Creates the identity of a server that is recovered from a backup.
//!
//! The backup lacks the server's private key, so its machine gets a new one.

use std::io;
use std::path::Path;

use lictor_base::durable;
use lictor_base::model::cluster::enrolment::{AgentCredentials, Machine, Membership};
use lictor_base::model::limits::CERTIFICATE_TTL_DEFAULT;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::TokenSecret;
use lictor_base::model::time::Now;
use lictor_base::tls::{ServerCertNames, authority};
use lictor_state::catalog::Catalog;
use lictor_state::catalog::archive::RecoverySettings;

use crate::enrolment::{issue_own_certificate, save_credentials, write_management_token};
use crate::recovery::RecoveredMachine;
use crate::start::identity;
use crate::{ServerError, clock};

pub(crate) struct RecoveredIdentity {
    pub(crate) machine: RecoveredMachine,
    node_id: String,
    credentials: AgentCredentials,
    management_token: Option<TokenSecret>,
}

impl RecoveredIdentity {
    /// Replaces the key of one server in `catalog`. Returns `None` if the catalog has no machines.
    pub(crate) fn create(
        catalog: &mut Catalog,
        settings: Option<&RecoverySettings>,
        node: Option<&NodeName>,
    ) -> Result<Option<Self>, ServerError> {
        let refuse = |reason: &str| ServerError::Recovery(reason.to_owned());
        if !catalog.pki().has_machines() {
            return Ok(None);
        }
        let settings = settings.ok_or_else(|| refuse(NO_GOSSIP_KEYS))?;
        let mut servers: Vec<Machine> = catalog
            .pki()
            .machines()
            .filter(|it| it.is_server)
            .map(|it| Machine::clone(it))
            .collect();
        let own = servers.remove(select_server(&servers, node)?);
        let agent_token = catalog.acl_token(&own.accessor);
        let agent_token = agent_token.ok_or_else(|| refuse(NO_AGENT_TOKEN))?.secret.clone();
        let management = catalog.acl_tokens().into_iter().find(|it| it.is_initial_management());
        let management_token = management.map(|token| token.secret.clone());
        let key = authority::generate_key()?;
        catalog.replace_machine_key(&own.node, authority::key_digest(&key)?, clock::now());
        let names = ServerCertNames {
            datacenter: settings.datacenter.clone(),
            domain: settings.domain.clone(),
        };
        let ca = catalog.pki().authority().ok_or_else(|| refuse("it has no CA"))?;
        let certificate =
            issue_own_certificate(ca, &key, &own.node, &names, CERTIFICATE_TTL_DEFAULT)?;
        let membership = Membership {
            node: own.node.clone(),
            is_server: true,
            datacenter: settings.datacenter.clone(),
            domain: settings.domain.clone(),
            gossip_keys: settings.gossip_keys.clone(),
            agent_token,
            servers: Vec::new(),
        };
        Ok(Some(Self {
            machine: RecoveredMachine {
                node: own.node,
                lost_servers: servers.into_iter().map(|server| server.node).collect(),
                has_management_token: management_token.is_some(),
            },
            node_id: own.node_id,
            credentials: AgentCredentials {
                key,
                certificate: Some(certificate),
                // The first start renews it with the configured lifetime.
                renew_at: Now::default(),
                membership: Some(membership),
                founding: None,
            },
            management_token,
        }))
    }

    pub(crate) fn save(&self, data_dir: &Path) -> io::Result<()> {
        durable::write_atomically(&data_dir.join("node-id"), self.node_id.as_bytes())?;
        if let Some(token) = &self.management_token {
            write_management_token(data_dir, token)?;
        }
        save_credentials(data_dir, &self.credentials)
    }
}

/// Returns the index of the server `requested`, or else of the one with this host's name, or else 0.
fn select_server(servers: &[Machine], requested: Option<&NodeName>) -> Result<usize, ServerError> {
    let name = identity::resolve_node_name(requested).ok();
    let found = servers.iter().position(|server| Some(&server.node) == name.as_ref());
    found.or((requested.is_none() && !servers.is_empty()).then_some(0)).ok_or_else(|| {
        let names: Vec<&str> = servers.iter().map(|server| server.node.as_str()).collect();
        ServerError::Recovery(format!("`-node` must be one of its servers: {}", names.join(", ")))
    })
}

const NO_GOSSIP_KEYS: &str = "it lacks the gossip keys, which only `lictor snapshot backup` saves; \
    `lictor help recovery` describes how to recover without them";

const NO_AGENT_TOKEN: &str = "this server's agent token was deleted; choose another with `-node`";
