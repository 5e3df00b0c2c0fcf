//! Defines the responses of `/v1/acl/missing` and `/v1/acl/explain`.

use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct AclMissingRules {
    pub(in crate::cli) enabled: bool,
    pub(in crate::cli) truncated: bool,
    pub(in crate::cli) unanswered: Vec<String>,
    pub(in crate::cli) tokens: Vec<TokenMissingRules>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct TokenMissingRules {
    #[serde(rename = "AccessorID")]
    pub(in crate::cli) accessor: String,
    pub(in crate::cli) description: String,
    pub(in crate::cli) rules: Vec<CountedRule>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct CountedRule {
    pub(in crate::cli) rule: String,
    pub(in crate::cli) count: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct AclExplanation {
    pub(in crate::cli) allow: bool,
    pub(in crate::cli) reason: String,
}
