//! Events about many subjects × time → which of them are told at once, and when the others are summed up.
//!
//! A check that changes every second, or a client that registers something else in a loop, must neither fill the disk
//! nor hide what else happens. The first [`REPEATS_TOLD_MAX`] events of a subject are told; those that follow are
//! counted and told together, once the subject is calm ([`REPEATS_CALM`]) and at the latest after
//! [`REPEATS_SUMMED_WITHIN`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::model::limits::{
    REPEATS_CALM, REPEATS_SUBJECTS_MAX, REPEATS_SUMMED_WITHIN, REPEATS_TOLD_MAX,
};
use crate::model::time::Now;

/// What is remembered of events. `K` names a subject.
#[derive(Debug)]
pub struct Repeats<K> {
    /// Subjects that are not calm; `None` stands for all that found no room.
    spells: BTreeMap<Option<K>, Spell>,
    /// When to look at each of them next.
    due: BTreeSet<(Now, Option<K>)>,
}

/// Events of a subject that follow each other without a calm.
#[derive(Debug)]
struct Spell {
    /// How many were told.
    told: u32,
    /// How many were not.
    held: u32,
    /// When the first of those came.
    held_since: Now,
    /// When the last event came.
    last: Now,
}

/// Events that were not told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary<K> {
    /// The subject; nothing for several that found no room of their own.
    pub subject: Option<K>,
    /// How many there were.
    pub count: u32,
    /// The time since the first of them.
    pub span: Duration,
}

impl<K> Default for Repeats<K> {
    fn default() -> Self {
        Self { spells: BTreeMap::new(), due: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Repeats<K> {
    /// Counts an event; whether it is to be told now.
    #[must_use = "an event that is to be told is counted as told"]
    pub fn note(&mut self, subject: &K, now: Now) -> bool {
        let own = Some(subject.clone());
        let has_room = self.spells.len() < REPEATS_SUBJECTS_MAX || self.spells.contains_key(&own);
        let subject = if has_room { own } else { None };
        let spell = self.spells.entry(subject.clone()).or_insert_with(|| {
            self.due.insert((now.after(REPEATS_CALM), subject));
            Spell { told: 0, held: 0, held_since: now, last: now }
        });
        spell.last = now;
        if spell.told < REPEATS_TOLD_MAX {
            spell.told += 1;
            return true;
        }
        if spell.held == 0 {
            spell.held_since = now;
        }
        spell.held = spell.held.saturating_add(1);
        false
    }

    /// When to call [`Repeats::poll`] next, if ever.
    #[must_use]
    pub fn next(&self) -> Option<Now> {
        self.due.first().map(|(due, _)| *due)
    }

    /// What is to be summed up now.
    #[must_use = "what is summed up is not counted any more"]
    pub fn poll(&mut self, now: Now) -> Vec<Summary<K>> {
        let mut summaries = Vec::new();
        while let Some((due, _)) = self.due.first()
            && *due <= now
        {
            let Some((_, subject)) = self.due.pop_first() else { break };
            let Some(spell) = self.spells.get_mut(&subject) else { continue };
            let is_calm = spell.last.after(REPEATS_CALM) <= now;
            let is_late = spell.held_since.after(REPEATS_SUMMED_WITHIN) <= now;
            if 0 < spell.held && (is_calm || is_late) {
                let (count, span) = (spell.held, now.since(spell.held_since));
                spell.held = 0;
                summaries.push(Summary { subject: subject.clone(), count, span });
            }
            if is_calm {
                self.spells.remove(&subject);
                continue;
            }
            let calm = spell.last.after(REPEATS_CALM);
            let late = spell.held_since.after(REPEATS_SUMMED_WITHIN);
            let next = if 0 < spell.held { calm.min(late) } else { calm };
            self.due.insert((next, subject));
        }
        summaries
    }
}

#[cfg(test)]
mod tests;
