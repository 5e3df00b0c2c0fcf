//! Warns the user when ACLs have hidden a part of a command's output.

use lictor_base::model::http::PREFIX_DENIED_MESSAGE;
use reqwest::Method;
use serde_json::{Value, json};

use crate::client::{AgentClient, ApiRequest};
use crate::output::Output;

impl AgentClient {
    pub(crate) fn warn_if_acl_filtered(&self, output: &mut Output) {
        if self.is_filtered.get() {
            output.print_diagnostic(
                "note: results are incomplete: the token cannot read some nodes or services; `lictor acl whoami` shows the token",
            );
        } else if self.endpoint.token.is_none() && self.is_catalog_read_denied() {
            output.print_diagnostic("note: without a token, some nodes or services may be hidden");
        }
    }

    pub(crate) fn is_acl_filtered(&self) -> bool {
        self.is_filtered.get()
    }

    /// Returns whether the last list of keys may be incomplete. Consul reports only the second cause.
    pub(crate) fn may_lack_keys(&self) -> bool {
        self.is_prefix_denied.get() || self.is_filtered.get()
    }

    /// Returns whether it has printed the note.
    pub(crate) fn warn_if_prefix_denied(&self, output: &mut Output) -> bool {
        if self.is_prefix_denied.get() {
            output.print_diagnostic(&format!("note: {PREFIX_DENIED_MESSAGE}"));
        }
        self.is_prefix_denied.get()
    }

    /// Returns whether ACLs deny this client read access to nodes or services. It queries the
    /// agent's authorize endpoint, because the agent omits the `X-Consul-Results-Filtered-By-ACLs`
    /// header for requests without a token.
    fn is_catalog_read_denied(&self) -> bool {
        let permissions =
            ["node", "service"].map(|kind| json!({ "Resource": kind, "Access": "read" }));
        let body = json!(permissions).to_string().into_bytes();
        let request =
            ApiRequest::put("Error checking permissions", "/v1/internal/acl/authorize", body);
        // The request fails if ACLs are disabled, so treat a failure as unrestricted access.
        let decisions: Result<Vec<Value>, _> =
            self.fetch_json(&ApiRequest { method: Method::POST, ..request });
        decisions.is_ok_and(|all| all.iter().any(|it| it.get("Allow") == Some(&Value::Bool(false))))
    }
}
