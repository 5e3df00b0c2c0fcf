//! What became of one try of a write → whether it may be repeated.
//!
//! A write is repeated only while it was certainly not taken: no server got it, or the one that did says that it did
//! nothing. One that may have been made is for its caller to judge. Servers and agents that are none go by this rule.

use crate::cluster::{ProposeError, RpcError};

/// What became of one try.
#[derive(Debug, PartialEq, Eq)]
pub enum AttemptOutcome<T> {
    /// It is over: done, refused for good, or perhaps done.
    Final(Result<T, ProposeError>),
    /// Certainly nothing was done, and another try may succeed. Says why this one did not.
    Retryable(ProposeError),
}

impl<T> AttemptOutcome<T> {
    /// Judges what a server says of something that it was to do.
    pub fn from_server_result(result: Result<T, ProposeError>) -> Self {
        match result {
            // Another server leads, or is about to.
            Err(error @ (ProposeError::NoLeader | ProposeError::Stopping)) => {
                Self::Retryable(error)
            }
            result => Self::Final(result),
        }
    }

    /// Judges a call that asked a server for something. `is_repeatable`: it does no harm to do it twice.
    pub fn from_rpc_result(
        response: Result<Result<T, ProposeError>, RpcError>,
        is_idempotent: bool,
    ) -> Self {
        match response {
            Ok(result) => Self::from_server_result(result),
            Err(RpcError::Unsent { .. }) => Self::Retryable(ProposeError::NoLeader),
            Err(RpcError::Refused(reason)) => Self::Retryable(ProposeError::Peers(reason)),
            Err(RpcError::Unanswered { .. }) if is_idempotent => {
                Self::Retryable(ProposeError::NoLeader)
            }
            Err(RpcError::Unanswered { .. }) => Self::Final(Err(ProposeError::Unknown)),
        }
    }
}

/// Tries until something came of it. `pause` waits for a better moment, and gives up with what it returns.
///
/// # Errors
/// [`ProposeError`]: what the last try came to, or `pause`.
pub async fn retry_until_final<T, A, P>(
    mut attempt: impl FnMut() -> A,
    mut backoff: impl FnMut(ProposeError) -> P,
) -> Result<T, ProposeError>
where
    A: Future<Output = AttemptOutcome<T>>,
    P: Future<Output = Result<(), ProposeError>>,
{
    loop {
        match attempt().await {
            AttemptOutcome::Final(result) => return result,
            AttemptOutcome::Retryable(error) => backoff(error).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn only_unapplied_or_idempotent_calls_are_retried() {
        let (to, reason) = (([10, 0, 0, 1], 8300).into(), String::new());
        let unsent = RpcError::Unsent { to, reason: reason.clone() };
        let unanswered = RpcError::Unanswered { to, reason };
        let refused = RpcError::Refused("about to stop".to_owned());
        for (response, is_idempotent, should_retry) in [
            (Ok(Ok(())), false, false),
            (Ok(Err(ProposeError::NoLeader)), false, true),
            (Ok(Err(ProposeError::Stopping)), false, true),
            (Ok(Err(ProposeError::Unknown)), false, false),
            (Ok(Err(ProposeError::Unconfirmed(String::new()))), true, false),
            (Ok(Err(ProposeError::Denied)), true, false),
            (Err(unsent), false, true),
            (Err(refused), false, true),
            (Err(unanswered.clone()), false, false),
            (Err(unanswered), true, true),
        ] {
            let attempt = AttemptOutcome::from_rpc_result(response.clone(), is_idempotent);
            let is_retryable = matches!(attempt, AttemptOutcome::Retryable(_));
            assert_eq!(is_retryable, should_retry, "{response:?}");
        }
    }

    #[test]
    fn giving_up_returns_last_error() {
        let mut tries = 0;
        let attempt = || {
            tries += 1;
            std::future::ready(AttemptOutcome::<()>::Retryable(ProposeError::Stopping))
        };
        let mut backoffs = 0;
        let backoff = |error| {
            backoffs += 1;
            std::future::ready(if backoffs < 3 { Ok(()) } else { Err(error) })
        };
        assert_eq!(
            retry_until_final(attempt, backoff).now_or_never(),
            Some(Err(ProposeError::Stopping))
        );
        assert_eq!(tries, 3);
    }
}
