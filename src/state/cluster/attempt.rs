//! Decides whether a failed write may be retried.
//!
//! A write is retried only if it was certainly not applied: either no server received it, or the
//! server reports that it did nothing. If the write may have been applied, the caller must decide.
//! Servers and client agents both follow this rule.

use crate::cluster::{ProposeError, RpcError};

/// The outcome of one attempt at a write.
#[derive(Debug, PartialEq, Eq)]
pub enum AttemptOutcome<T> {
    /// The write succeeded, failed permanently, or may have been applied. It must not be retried.
    Final(Result<T, ProposeError>),
    /// The attempt had no effect, and a retry may succeed.
    Retryable(ProposeError),
}

impl<T> AttemptOutcome<T> {
    /// Classifies the result that a server returned.
    pub fn from_server_result(result: Result<T, ProposeError>) -> Self {
        match result {
            // The server did not process the write, because it is not the leader or is shutting
            // down. A retry can reach the new leader.
            Err(error @ (ProposeError::NoLeader | ProposeError::Stopping)) => {
                Self::Retryable(error)
            }
            result => Self::Final(result),
        }
    }

    /// Classifies the result of an RPC to a server. An unanswered call is retried only if
    /// `is_idempotent` is set.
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

/// Repeats `attempt` until its outcome is final. `backoff` waits between attempts, or returns an
/// error to give up.
///
/// # Errors
/// Returns the error from the final attempt or from `backoff`.
pub async fn retry_write_while_safe<T, A, P>(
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
        let to = ([10, 0, 0, 1], 8300).into();
        let reason = String::new();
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
            retry_write_while_safe(attempt, backoff).now_or_never(),
            Some(Err(ProposeError::Stopping))
        );
        assert_eq!(tries, 3);
    }
}
