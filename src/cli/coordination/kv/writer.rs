//! Writes many keys in few transactions, for `kv import`, `kv sync` and `kv undo`.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_base::model::limits::{KV_VALUE_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use serde::Deserialize;
use serde_json::json;

use crate::client::{AgentClient, ApiRequest, decode_json};
use crate::coordination::kv::{format_key_count, key_url_path, list_keys};
use crate::error::CliError;
use crate::output::Output;

pub(super) struct KeyWrite {
    pub(super) key: Vec<u8>,
    /// The value and the flags, or `None` to delete the key.
    pub(super) content: Option<(Vec<u8>, u64)>,
    /// The index for check-and-set, which is 0 for a key that must not exist.
    pub(super) expected_index: Option<u64>,
    /// Whether `/v1/kv` must check the key, because a transaction stores any key as it is.
    pub(super) needs_key_check: bool,
}

pub(super) struct KeyWriter<'a> {
    pub(super) client: &'a AgentClient,
    /// Formats the line that is printed once a key is written.
    pub(super) describe: fn(&KeyWrite) -> String,
    /// The verb for messages, such as `imported`.
    pub(super) participle: &'static str,
}

#[derive(Default)]
struct Progress<'a> {
    written: usize,
    conflicts: Vec<&'a KeyWrite>,
    /// Whether the agent has refused a transaction as such, for example by `block_endpoints`.
    lacks_transactions: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct FailedTransaction {
    errors: Vec<FailedOperation>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct FailedOperation {
    op_index: usize,
    what: String,
}

impl KeyWriter<'_> {
    /// Writes the keys in order, and returns those that have failed their check-and-set. If all fit
    /// into one transaction, such a failure is an error instead, and nothing is written.
    pub(super) fn write<'w>(
        &self,
        writes: &'w [KeyWrite],
        output: &mut Output,
    ) -> Result<Vec<&'w KeyWrite>, CliError> {
        let batches = split_into_batches(writes);
        let is_atomic = batches.len() <= 1;
        let mut progress = Progress::default();
        for batch in batches {
            let result = self.write_batch(batch, is_atomic, &mut progress, output);
            output.show_progress("");
            result.map_err(|error| {
                self.add_progress_to(error, progress.written, writes.len(), output)
            })?;
            output.show_progress(&format!("{} of {} keys", progress.written, writes.len()));
        }
        output.show_progress("");
        Ok(progress.conflicts)
    }

    /// Like [`Self::write`], but a concurrent change is an error, after all other keys are written.
    fn write_all(&self, writes: &[KeyWrite], output: &mut Output) -> Result<(), CliError> {
        let conflicts = self.write(writes, output)?;
        if conflicts.is_empty() {
            return Ok(());
        }
        let keys = list_keys(conflicts.iter().map(|it| it.name()));
        Err(CliError::with_hint(
            format!("Error! Another client has just changed {keys}"),
            format!(
                "{} of {} were {}; the same command would overwrite those changes",
                writes.len() - conflicts.len(),
                format_key_count(writes.len()),
                self.participle
            ),
        ))
    }

    fn write_batch<'w>(
        &self,
        batch: &'w [KeyWrite],
        is_atomic: bool,
        progress: &mut Progress<'w>,
        output: &mut Output,
    ) -> Result<(), CliError> {
        let mut pending: Vec<_> = batch.iter().collect();
        while !progress.lacks_transactions
            && pending.first().is_some_and(|it| it.fits_transaction())
        {
            match self.send_transaction(&pending) {
                Ok(failures) if failures.is_empty() => {
                    return self.report_written(&pending, progress, output);
                }
                Ok(failures) => {
                    // Each round removes at least one write.
                    let sent = pending.clone();
                    for FailedOperation { op_index, what } in failures {
                        let failed = sent.get(op_index).copied();
                        let is_conflict = !is_atomic && what.ends_with("index is stale");
                        let Some(conflict) = failed.filter(|_| is_conflict) else {
                            let context = failed.map_or_default(KeyWrite::error_context);
                            return Err(CliError::Message(format!("{context}: {what}")));
                        };
                        pending.retain(|it| it.key != conflict.key);
                        progress.conflicts.push(conflict);
                    }
                }
                Err(CliError::HttpStatus { code: 400 | 403..=405 | 413, .. }) => {
                    if is_atomic && pending.len() > 1 {
                        output.print_diagnostic(
                            "note: the agent has refused a transaction, so the keys are written \
                             one at a time; if the command fails, run it again",
                        );
                    }
                    progress.lacks_transactions = true;
                }
                Err(error) => return Err(error),
            }
        }
        for write in pending {
            if self.send_alone(write)? {
                self.report_written(&[write], progress, output)?;
            } else {
                progress.conflicts.push(write);
            }
        }
        Ok(())
    }

    /// Returns the failed operations, in order.
    fn send_transaction(&self, writes: &[&KeyWrite]) -> Result<Vec<FailedOperation>, CliError> {
        let operations: Vec<_> = writes.iter().map(|it| it.to_operation()).collect();
        let body = format!("[{}]", operations.join(","));
        let context = writes.first().map_or_default(|it| it.error_context());
        match self.client.fetch(&ApiRequest::put(&context, "/v1/txn", body.into_bytes())) {
            Err(CliError::HttpStatus { code: 409, body, .. }) => {
                let FailedTransaction { errors } = decode_json(&context, body.as_bytes())?;
                if errors.is_empty() {
                    Err(CliError::Message(format!("{context}: {body}")))
                } else {
                    Ok(errors)
                }
            }
            result => result.map(|_| Vec::new()),
        }
    }

    /// Returns `false` if the check-and-set has failed.
    fn send_alone(&self, write: &KeyWrite) -> Result<bool, CliError> {
        let context = write.error_context();
        let path = key_url_path(&write.key)?;
        let mut request = match &write.content {
            Some((value, flags)) => ApiRequest::put(&context, path, value.clone())
                .with_param("flags", Some(flags.to_string())),
            None => ApiRequest::delete(&context, path),
        };
        if let Some(index) = write.expected_index {
            request = request.with_param("cas", Some(index.to_string()));
        }
        self.client.fetch_json(&request)
    }

    fn report_written(
        &self,
        writes: &[&KeyWrite],
        progress: &mut Progress<'_>,
        output: &mut Output,
    ) -> Result<(), CliError> {
        progress.written += writes.len();
        output.show_progress("");
        output.print_lines(&writes.iter().map(|it| (self.describe)(it)).collect::<Vec<_>>())
    }

    fn add_progress_to(
        &self,
        error: CliError,
        written: usize,
        total: usize,
        output: &mut Output,
    ) -> CliError {
        let participle = self.participle;
        match error {
            // Only this error proves that the last request had no effect.
            CliError::Message(text) if written == 0 => {
                CliError::with_hint(text, format!("no key was {participle}"))
            }
            error => {
                if written > 0 {
                    output.print_diagnostic(&format!(
                        "note: {written} of {total} keys were {participle} before this error"
                    ));
                }
                error
            }
        }
    }
}

impl KeyWrite {
    pub(super) fn name(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.key)
    }

    /// Returns `+` if the key is created, `~` if it is changed, and `-` if it is deleted.
    pub(super) fn sign(&self) -> char {
        match (&self.content, self.expected_index) {
            (None, _) => '-',
            (Some(_), Some(0)) => '+',
            (Some(_), _) => '~',
        }
    }

    fn describe_difference(&self) -> String {
        format!("{} {}", self.sign(), self.name())
    }

    pub(super) fn fits_transaction(&self) -> bool {
        !self.needs_key_check
            && str::from_utf8(&self.key).is_ok()
            && self.estimate_bytes() <= KV_VALUE_BYTES_MAX
    }

    /// Returns an upper bound of the operation's size.
    fn estimate_bytes(&self) -> usize {
        let value_bytes = self.content.as_ref().map_or(0, |(value, _)| value.len().div_ceil(3) * 4);
        OPERATION_OVERHEAD_BYTES + json!(self.name()).to_string().len() + value_bytes
    }

    fn to_operation(&self) -> String {
        let verb = match (&self.content, self.expected_index) {
            (Some(_), Some(_)) => "cas",
            (Some(_), None) => "set",
            (None, Some(_)) => "delete-cas",
            (None, None) => "delete",
        };
        let (value, flags) =
            self.content.as_ref().map_or_default(|(value, flags)| (STANDARD.encode(value), *flags));
        let index = self.expected_index.unwrap_or(0);
        json!({"KV": {"Verb": verb, "Key": self.name(), "Flags": flags, "Index": index, "Value": value}}).to_string()
    }

    fn error_context(&self) -> String {
        format!("Error! Failed writing data for key {}", self.name())
    }
}

/// Writes the differences that `kv sync` or `kv undo` has found, or only lists them.
pub(super) fn apply_differences(
    client: &AgentClient,
    writes: &[KeyWrite],
    is_dry_run: bool,
    participle: &'static str,
    output: &mut Output,
) -> Result<(), CliError> {
    warn_unless_atomic(writes, output);
    if is_dry_run {
        return print_differences(writes, output);
    }
    KeyWriter { client, describe: KeyWrite::describe_difference, participle }
        .write_all(writes, output)
}

pub(super) fn print_differences(writes: &[KeyWrite], output: &mut Output) -> Result<(), CliError> {
    output.print_lines(&writes.iter().map(KeyWrite::describe_difference).collect::<Vec<_>>())
}

/// Warns if the writes need more than one request.
fn warn_unless_atomic(writes: &[KeyWrite], output: &mut Output) {
    if split_into_batches(writes).len() > 1 {
        output.print_diagnostic(&format!(
            "note: the {} changes do not fit into one transaction, so they are not atomic; \
             if the command fails, run it again",
            writes.len()
        ));
    }
}

/// A write that does not fit into a transaction has a batch of its own.
fn split_into_batches(mut writes: &[KeyWrite]) -> Vec<&[KeyWrite]> {
    let mut batches = Vec::new();
    while !writes.is_empty() {
        let mut bytes = 0;
        let fitting = writes.iter().take(TRANSACTION_OPERATIONS_MAX).take_while(|it| {
            bytes += it.estimate_bytes();
            it.fits_transaction() && bytes <= KV_VALUE_BYTES_MAX
        });
        let (batch, rest) = writes.split_at(fitting.count().max(1));
        batches.push(batch);
        writes = rest;
    }
    batches
}

/// The names of the fields, the longest verb, two numbers of 20 digits, and the separators.
const OPERATION_OVERHEAD_BYTES: usize = 108;
