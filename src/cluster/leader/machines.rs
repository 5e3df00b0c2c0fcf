//! Restricts the gossip members that the leader acts on to the enrolled machines.
//!
//! Any holder of the gossip key, such as a removed machine, can announce any name and tags.

use std::borrow::Cow;
use std::sync::Arc;

use lictor_base::model::cluster::member::Member;
use lictor_state::catalog::View;

/// Returns the members that have the name and node ID of a machine. A member keeps the server role
/// only if it enrolled as a server. In a cluster without machines, returns all members unchanged.
#[must_use]
pub fn admitted_members<'a>(view: &View, members: &'a [Member]) -> Cow<'a, [Member]> {
    // A node has one owner, so an agent cannot take over a reserved one.
    let is_name_free =
        |member: &&Member| view.node(member.name.folded()).is_none_or(|it| !it.is_reserved());
    let candidates = members.iter().filter(is_name_free);
    if !view.pki().has_machines() {
        let has_conflict = candidates.clone().count() < members.len();
        return if has_conflict { candidates.cloned().collect() } else { Cow::Borrowed(members) };
    }
    let admitted = candidates.filter_map(|member| {
        let id = member.tags.node_id().unwrap_or_default();
        let machine = view.pki().machine(&member.name).filter(|it| it.may_use_node_id(id))?;
        let mut member = member.clone();
        if member.is_server() && !machine.is_server {
            Arc::make_mut(&mut member.tags).set("role", Some("node".to_owned()));
        }
        Some(member)
    });
    Cow::Owned(admitted.collect())
}

#[cfg(test)]
mod tests {
    use lictor_base::model::cluster::member::MemberStatus;
    use lictor_base::model::name::{Datacenter, NodeName};
    use lictor_base::model::number::Revision;
    use lictor_base::model::time::Now;
    use lictor_state::catalog::apply::apply;
    use lictor_state::catalog::fixture::enrolment::{enrolment, join_token};
    use lictor_state::catalog::{Catalog, Command};

    use super::*;
    use crate::leader::{Verdicts, alive_servers, reconcile};

    fn server_member(name: &str, id: &str) -> Member {
        let tags = [("role", "consul"), ("id", id), ("port", "8300"), ("raft_id", "1")];
        Member {
            name: NodeName::new(name).unwrap(),
            address: "10.0.0.1".parse().unwrap(),
            port: 8301,
            tags: Arc::new(tags.into_iter().collect()),
            status: MemberStatus::Alive,
        }
    }

    #[test]
    fn leader_ignores_names_and_roles_that_were_not_enrolled() {
        let members = [("s1", "s1"), ("m1", "m1"), ("m2", "s1"), ("stranger", "x")]
            .map(|(name, id)| server_member(name, id));
        let mut catalog = Catalog::default();
        assert_eq!(admitted_members(&View::new(catalog.clone()), &members).len(), 4);
        let commands = [
            Command::Enrol(Box::new(enrolment("s1", None))),
            Command::JoinTokenCreate(Box::new(join_token("t", 2))),
            Command::Enrol(Box::new(enrolment("m1", Some("t")))),
            Command::Enrol(Box::new(enrolment("m2", Some("t")))),
        ];
        for (revision, command) in (1..).zip(&commands) {
            apply(&mut catalog, Revision(revision), Now(0), command);
        }
        let view = View::new(catalog);
        let planned =
            reconcile(&view, &members, &Verdicts::new(), &Datacenter::new("dc1").unwrap());
        assert_eq!(
            planned.iter().map(Command::describe).collect::<Vec<_>>(),
            ["register service `consul` on node `s1`", "register node `m1`"]
        );
        let servers = alive_servers(&admitted_members(&view, &members));
        assert_eq!(servers.iter().map(|peer| peer.node.as_str()).collect::<Vec<_>>(), ["s1"]);
    }
}
