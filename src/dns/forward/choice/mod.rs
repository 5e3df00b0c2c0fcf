//! Which recursor is asked next: what each one did so far → an order, and the form it understands.
//!
//! Pure: time and the generator for a random order come in. Nobody is left out for having failed, only asked
//! later; who forwards to ourselves is left out.

use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::forward_config::RecursorStrategy;
use lictor_base::model::time::Now;

use crate::forward::question::{By, Extension, Form, Letters};

/// The recursors, and what they did so far.
#[derive(Clone, Debug)]
pub(in crate::forward) struct Choice {
    /// In the order stated.
    peers: Vec<RecursorState>,
    /// Who is asked first.
    strategy: RecursorStrategy,
}

#[derive(Clone, Debug)]
struct RecursorState {
    address: SocketAddr,
    /// How it is asked first.
    form: Form,
    /// Times that it was silent or useless since it last answered.
    failures: u32,
    /// Until when others are asked first.
    lame_until: Now,
    /// Whether the last probe was answered; nothing as long as none was. Some recursors never answer such a name.
    hears_probes: Option<bool>,
    /// Whether it forwards to us.
    path: Path,
}

/// Where the questions go that a recursor gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum Path {
    Onward,
    Loop,
}

/// How a recursor does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecursorStanding {
    /// It answers, or was not asked yet.
    Good,
    /// It failed a moment ago, and is asked after the others.
    Lame,
    /// It forwards to us, and is not asked.
    Loops,
}

/// A recursor that is to be asked, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) struct Pick {
    pub(in crate::forward) address: SocketAddr,
    /// How it is asked first.
    pub(in crate::forward) form: Form,
    /// Whether it is asked in the place of one that is stated before it. That one may know names that others do not.
    pub(in crate::forward) is_substitute: bool,
}

impl RecursorState {
    /// Whether others are asked first.
    fn is_lame(&self, now: Now) -> bool {
        let is_away = 0 < self.failures && self.hears_probes == Some(false);
        is_away || now < self.lame_until
    }
}

impl Choice {
    /// Recursors of whom nothing is known yet.
    pub(in crate::forward) fn new(addresses: &[SocketAddr], strategy: RecursorStrategy) -> Self {
        let peer = |address: &SocketAddr| RecursorState {
            address: *address,
            form: FIRST_FORM,
            failures: 0,
            lame_until: Now::default(),
            hears_probes: None,
            path: Path::Onward,
        };
        Self { peers: addresses.iter().map(peer).collect(), strategy }
    }

    /// Who is asked, in this order: first who did not fail, then who did, the one whose failure is longest ago
    /// first.
    pub(in crate::forward) fn order(&self, now: Now, rng: &mut fastrand::Rng) -> Vec<Pick> {
        let mut peers: Vec<&RecursorState> =
            self.peers.iter().filter(|peer| peer.path == Path::Onward).collect();
        let first = match self.strategy {
            RecursorStrategy::Sequential => peers.first().map(|peer| peer.address),
            RecursorStrategy::Random => {
                rng.shuffle(&mut peers);
                None
            }
        };
        // Stable: who is equally good stays in the strategy's order.
        peers.sort_by_key(|peer| peer.is_lame(now).then_some(peer.lame_until));
        let pick = |peer: &&RecursorState| {
            let is_substitute = first.is_some_and(|first| first != peer.address);
            Pick { address: peer.address, form: peer.form, is_substitute }
        };
        peers.iter().map(pick).collect()
    }

    /// A recursor answered; whether it had failed before.
    pub(in crate::forward) fn answered(&mut self, address: SocketAddr) -> bool {
        let mut is_back = false;
        self.change(address, |peer| {
            is_back = 0 < peer.failures;
            peer.failures = 0;
            peer.lame_until = Now::default();
        });
        is_back
    }

    /// A recursor did not answer a probe.
    pub(in crate::forward) fn missed_probe(&mut self, address: SocketAddr) {
        self.change(address, |peer| peer.hears_probes = peer.hears_probes.map(|_| false));
    }

    /// A recursor answered a probe that was sent in [`FIRST_FORM`], of which it understood all if `is_understood`. Whether
    /// it was away before: one that answers probes and nothing else stays last.
    pub(in crate::forward) fn answered_probe(
        &mut self,
        address: SocketAddr,
        is_understood: bool,
    ) -> bool {
        let mut was_away = false;
        self.change(address, |peer| {
            was_away = peer.hears_probes.replace(true) == Some(false);
            if is_understood {
                peer.form = FIRST_FORM;
            }
        });
        was_away && self.answered(address)
    }

    /// Whether a recursor is asked last or not at all, so that it should be seen soon when that is over.
    pub(in crate::forward) fn is_any_in_trouble(&self) -> bool {
        let is_in_trouble = |peer: &RecursorState| {
            peer.path == Path::Loop || peer.hears_probes == Some(false) || 0 < peer.failures
        };
        self.peers.iter().any(is_in_trouble)
    }

    /// A recursor was silent, or said what helps nobody. Each time in a row it is put last for longer.
    pub(in crate::forward) fn failed(&mut self, address: SocketAddr, now: Now) {
        self.change(address, |peer| {
            let doublings = peer.failures.min(LAME_DOUBLINGS_MAX);
            peer.failures = peer.failures.saturating_add(1);
            peer.lame_until = now.after(LAME_FIRST * 2_u32.pow(doublings));
        });
    }

    /// A recursor does not repeat letters.
    pub(in crate::forward) fn folds(&mut self, address: SocketAddr) {
        self.change(address, |peer| peer.form.letters = Letters::Plain);
    }

    /// A recursor stumbles over EDNS.
    pub(in crate::forward) fn lacks_edns(&mut self, address: SocketAddr) {
        self.change(address, |peer| peer.form.edns = Extension::None);
    }

    /// Notes where a recursor's questions go; whether that is news.
    pub(in crate::forward) fn leads(&mut self, address: SocketAddr, path: Path) -> bool {
        let mut is_news = false;
        self.change(address, |peer| {
            is_news = peer.path != path;
            peer.path = path;
        });
        is_news
    }

    /// Whether there are recursors, and all of them forward to us.
    pub(in crate::forward) fn is_loop(&self) -> bool {
        !self.peers.is_empty() && self.peers.iter().all(|peer| peer.path == Path::Loop)
    }

    /// Every recursor, and how it does.
    pub(in crate::forward) fn standings(&self, now: Now) -> Vec<(SocketAddr, RecursorStanding)> {
        let standing = |peer: &RecursorState| match peer.path {
            Path::Loop => RecursorStanding::Loops,
            Path::Onward if peer.is_lame(now) => RecursorStanding::Lame,
            Path::Onward => RecursorStanding::Good,
        };
        self.peers.iter().map(|peer| (peer.address, standing(peer))).collect()
    }

    fn change(&mut self, address: SocketAddr, change: impl FnOnce(&mut RecursorState)) {
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.address == address) {
            change(peer);
        }
    }
}

/// How a recursor is asked of whom nothing is known.
pub(in crate::forward) const FIRST_FORM: Form =
    Form { by: By::Udp, letters: Letters::Scrambled, edns: Extension::Edns };

/// For how long a recursor that failed once is asked last. Short, since it may be the only one that knows some names.
const LAME_FIRST: Duration = Duration::from_secs(2);

/// How often that time is doubled.
const LAME_DOUBLINGS_MAX: u32 = 3;

#[cfg(test)]
mod tests;
