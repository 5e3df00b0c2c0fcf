//! Defines what `status` and the web UI must say about an instance beyond its checks' statuses.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Caveat {
    pub kind: CaveatKind,
    /// The reason, or what the operator should do.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CaveatKind {
    /// Nothing runs one of its checks.
    #[serde(rename = "not checked")]
    NotChecked,
    /// It has a host name, so A and AAAA answers omit it in favor of other instances.
    #[serde(rename = "SRV only")]
    SrvOnly,
    /// DNS cannot serve its address.
    #[serde(rename = "bad address")]
    BadAddress,
    /// It is critical only because a check has not run yet.
    #[serde(rename = "starting")]
    Starting,
    /// Its source cannot confirm its health. This also stands for the kinds of later versions.
    #[serde(rename = "unconfirmed", other)]
    Unconfirmed,
}

impl CaveatKind {
    /// Returns the word that replaces "passing" if the instance's health is unknown.
    #[must_use]
    pub fn unknown_health(self) -> Option<&'static str> {
        match self {
            Self::NotChecked => Some("not checked"),
            Self::Unconfirmed => Some("unconfirmed"),
            Self::SrvOnly | Self::BadAddress | Self::Starting => None,
        }
    }
}
