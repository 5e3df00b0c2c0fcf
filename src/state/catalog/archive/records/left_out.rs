//! Where a snapshot comes from, and what of it does not come along.

use std::fmt;

use lictor_base::model::check::output_headline;

/// What the records of a snapshot say beside the catalog.
#[derive(Debug, Default)]
pub struct Provenance {
    /// Whether Consul wrote it, rather than lictor.
    pub is_consuls: bool,
    /// Whether it has namespaces or partitions.
    pub is_enterprise: bool,
    /// The datacenter that its nodes name, if they do.
    pub datacenter: Option<String>,
    pub left_out: Vec<LeftOut>,
}

/// Records of one kind that lictor does not take.
#[derive(Debug, PartialEq, Eq)]
pub struct LeftOut {
    pub kind: String,
    pub count: usize,
    pub reason: &'static str,
    /// The first few of them, where they have names that are no secret.
    pub names: Vec<String>,
}

impl Provenance {
    /// Counts a record that does not come along.
    pub(super) fn leave_out(&mut self, kind: &str, reason: &'static str, name: Option<String>) {
        let name = name.map(|name| output_headline(&name));
        match self.left_out.iter_mut().find(|left| left.kind == kind && left.reason == reason) {
            Some(left) => {
                left.count += 1;
                left.names.extend(
                    name.filter(|name| left.names.len() < NAMES_MAX && !left.names.contains(name)),
                );
            }
            None => self.left_out.push(LeftOut {
                kind: kind.to_owned(),
                count: 1,
                reason,
                names: Vec::from_iter(name),
            }),
        }
    }

    /// Counts a record of a type that lictor has no table for. Some hold private keys and tokens, so none is looked into.
    pub(super) fn leave_out_type(&mut self, kind: u8) {
        self.is_enterprise |= matches!(kind, 65 | 69);
        let unknown = format!("records of type {kind}");
        let (kind, reason) = match kind {
            12 => ("intentions", NO_MESH),
            13..=15 => ("records of the mesh's CA", NO_MESH),
            22 => ("configuration entries", NO_MESH),
            29 => ("pieces of large writes", "Consul had not acknowledged these writes"),
            30 => ("federation states", NO_MESH),
            31 => ("notes of the servers", OLD_SERVERS),
            32 | 33 => ("virtual addresses", NO_MESH),
            35 | 38 | 40 => ("records of peerings", NO_PEERING),
            42 => ("resources", NO_MESH),
            65 => ("namespaces", ENTERPRISE),
            69 => ("partitions", ENTERPRISE),
            _ => (unknown.as_str(), "this version of lictor does not know the type"),
        };
        self.leave_out(kind, reason, None);
    }
}

impl LeftOut {
    /// The reason, and the names if there are any.
    #[must_use]
    pub fn why(&self) -> String {
        let colon = if self.names.is_empty() { "" } else { ": " };
        format!("{}{colon}{}", self.reason, self.names.join("; "))
    }
}

impl fmt::Display for LeftOut {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} ({}): {}", self.kind, self.count, self.why())
    }
}

const NO_MESH: &str = "lictor has no service mesh";
pub(super) const NO_PEERING: &str = "lictor has no cluster peering";
pub(super) const OLD_SERVERS: &str = "they belong to the old servers";
pub(super) const ENTERPRISE: &str = "lictor has one namespace and one partition";

const NAMES_MAX: usize = 5;
