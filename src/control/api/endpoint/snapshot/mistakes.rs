//! A snapshot of Consul's × this cluster → a refusal, where its restore looks like a mistake in a move.
//!
//! lictor's own snapshots are not looked at: whoever restores a backup means to go back to it.

use lictor_base::model::copies::COPIER_KEY;
use lictor_base::model::name::Datacenter;
use lictor_state::catalog::View;
use lictor_state::catalog::archive::Provenance;

use crate::api::fault::Fault;

pub(super) fn vet(
    snapshot: &Provenance,
    datacenter: &Datacenter,
    view: &View,
) -> Result<(), Fault> {
    let other =
        snapshot.datacenter.as_ref().filter(|name| name.to_lowercase() != datacenter.folded());
    let text = if snapshot.is_enterprise {
        "this snapshot is of Consul Enterprise, and lictor has neither namespaces nor partitions: `lictor snapshot \
         inspect` shows what would be left out"
            .to_owned()
    } else if let Some(other) = other {
        format!(
            "this snapshot is of the datacenter {other:?}, and this cluster is {:?}: set `datacenter` of the servers",
            datacenter.as_str()
        )
    } else if let Some(written) = written_since_restore(view) {
        format!(
            "this cluster is in use: {written} was written since the last restore, and would be lost. Keep it with `lictor snapshot save`"
        )
    } else {
        return Ok(());
    };
    Err(Fault::Refused(format!(
        "{text}. Nothing was changed; `-force` (`?force`) restores it all the same"
    )))
}

/// Something that a client has written since a restore, if there was one. Agents register their services again.
fn written_since_restore(view: &View) -> Option<String> {
    let restored = Some(view.tables().restored).filter(|revision| 0 < revision.0)?;
    let mut pairs =
        view.keys_with_prefix(b"").filter(|pair| pair.key.as_bytes() != COPIER_KEY.as_bytes());
    let key = pairs.find(|pair| {
        // Nobody renews the sessions of a rehearsal, and their end changes the keys that they locked.
        let is_released =
            pair.create_revision <= restored && 0 < pair.lock_index && pair.session.is_none();
        restored < pair.modify_revision && !is_released
    });
    let policy = view.acl_policies().into_iter().find(|it| restored < it.modify_revision);
    let token =
        view.acl_tokens().into_iter().find(|it| restored < it.modify_revision && !it.is_initial());
    key.map(|pair| format!("the key {:?}", pair.key.to_string()))
        .or(policy.map(|policy| format!("the policy {:?}", policy.name)))
        .or(token.map(|token| format!("the token {}", token.accessor)))
}
