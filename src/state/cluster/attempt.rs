//! What became of one try of a write → whether it may be repeated.
//!
//! A write is repeated only while it was certainly not taken: no server got it, or the one that did says that it did
//! nothing. One that may have been made is for its caller to judge. Servers and agents that are none go by this rule.

use crate::cluster::{CallFault, ProposeFault};

/// What became of one try.
#[derive(Debug, PartialEq, Eq)]
pub enum Attempt<T> {
    /// It is over: done, refused for good, or perhaps done.
    Settled(Result<T, ProposeFault>),
    /// Certainly nothing was done, and another try may succeed. Says why this one did not.
    NotTaken(ProposeFault),
}

impl<T> Attempt<T> {
    /// Judges what a server says of something that it was to do.
    pub fn done(said: Result<T, ProposeFault>) -> Self {
        match said {
            // Another server leads, or is about to.
            Err(fault @ (ProposeFault::NoLeader | ProposeFault::Stopping)) => Self::NotTaken(fault),
            said => Self::Settled(said),
        }
    }

    /// Judges a call that asked a server for something. `is_repeatable`: it does no harm to do it twice.
    pub fn called(
        answered: Result<Result<T, ProposeFault>, CallFault>,
        is_repeatable: bool,
    ) -> Self {
        match answered {
            Ok(said) => Self::done(said),
            Err(CallFault::Unsent { .. }) => Self::NotTaken(ProposeFault::NoLeader),
            Err(CallFault::Refused(reason)) => Self::NotTaken(ProposeFault::Peers(reason)),
            Err(CallFault::Unanswered { .. }) if is_repeatable => {
                Self::NotTaken(ProposeFault::NoLeader)
            }
            Err(CallFault::Unanswered { .. }) => Self::Settled(Err(ProposeFault::Unknown)),
        }
    }
}

/// Tries until something came of it. `pause` waits for a better moment, and gives up with what it returns.
///
/// # Errors
/// [`ProposeFault`]: what the last try came to, or `pause`.
pub async fn repeat<T, A, P>(
    mut attempt: impl FnMut() -> A,
    mut pause: impl FnMut(ProposeFault) -> P,
) -> Result<T, ProposeFault>
where
    A: Future<Output = Attempt<T>>,
    P: Future<Output = Result<(), ProposeFault>>,
{
    loop {
        match attempt().await {
            Attempt::Settled(settled) => return settled,
            Attempt::NotTaken(fault) => pause(fault).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn only_what_was_certainly_not_taken_is_repeated() {
        let (to, reason) = (([10, 0, 0, 1], 8300).into(), String::new());
        let unsent = CallFault::Unsent { to, reason: reason.clone() };
        let unanswered = CallFault::Unanswered { to, reason };
        let refused = CallFault::Refused("about to stop".to_owned());
        for (answered, is_repeatable, is_repeated) in [
            (Ok(Ok(())), false, false),
            (Ok(Err(ProposeFault::NoLeader)), false, true),
            (Ok(Err(ProposeFault::Stopping)), false, true),
            (Ok(Err(ProposeFault::Unknown)), false, false),
            (Ok(Err(ProposeFault::Unconfirmed(String::new()))), true, false),
            (Ok(Err(ProposeFault::Denied)), true, false),
            (Err(unsent), false, true),
            (Err(refused), false, true),
            (Err(unanswered.clone()), false, false),
            (Err(unanswered), true, true),
        ] {
            let attempt = Attempt::called(answered.clone(), is_repeatable);
            let is_open = matches!(attempt, Attempt::NotTaken(_));
            assert_eq!(is_open, is_repeated, "{answered:?}");
        }
    }

    #[test]
    fn giving_up_returns_the_last_fault() {
        let mut tries = 0;
        let attempt = || {
            tries += 1;
            std::future::ready(Attempt::<()>::NotTaken(ProposeFault::Stopping))
        };
        let mut pauses = 0;
        let pause = |fault| {
            pauses += 1;
            std::future::ready(if pauses < 3 { Ok(()) } else { Err(fault) })
        };
        assert_eq!(repeat(attempt, pause).now_or_never(), Some(Err(ProposeFault::Stopping)));
        assert_eq!(tries, 3);
    }
}
