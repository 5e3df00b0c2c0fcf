//! Defines the responses of `/v1/acl/missing` and `/v1/acl/explain`.

use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AclMissingRules {
    pub(crate) enabled: bool,
    pub(crate) truncated: bool,
    pub(crate) unanswered: Vec<String>,
    pub(crate) tokens: Vec<TokenMissingRules>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TokenMissingRules {
    #[serde(rename = "AccessorID")]
    pub(crate) accessor: String,
    pub(crate) description: String,
    pub(crate) rules: Vec<CountedRule>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CountedRule {
    pub(crate) rule: String,
    pub(crate) count: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AclExplanation {
    pub(crate) allow: bool,
    pub(crate) reason: String,
}
