//! Implements `lictor kv undo`, which writes earlier versions of keys again.

use std::io::{self, IsTerminal as _};

use clap::Args;
use lictor_base::model::report::key_history::{
    KeyAction, KeyGapCause, KeyHistoryGap, KeyUndo, KeyVersions, UndoPage, UndoStep,
};
use lictor_base::model::time::{Now, PastTime};
use lictor_base::util::terminal::quote_for_shell;

use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::coordination::kv::history::{
    READ_CONTEXT, add_gap_hint, decode_value, fetch_versions, has_any_key, history_url_path,
    no_match_error, read_content, require_versions, require_write_access, send_history_request,
};
use crate::coordination::kv::writer::{KeyWrite, apply_differences, print_differences};
use crate::coordination::kv::{
    LISTED_KEYS_MAX, format_key_count, list_keys, missing_key_error, parse_key_or_prefix,
};
use crate::error::CliError;
use crate::output::Output;
use crate::period;

/// Flags of `lictor kv undo`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Restores the version with this index, which `kv history` shows
    #[arg(long, value_name = "INDEX")]
    to: Option<u64>,
    /// Undoes all changes since a time, such as `2027-01-05T14:00:00Z` or `10m`
    #[arg(long, value_name = "TIME")]
    since: Option<PastTime>,
    /// With `-since`: applies to all keys under the prefix
    #[arg(long)]
    recurse: bool,
    /// With `-since`: undoes what it can despite a gap, and allows an empty or ambiguous prefix
    #[arg(long)]
    force: bool,
    /// Lists the changes, and makes none
    #[arg(long)]
    dry_run: bool,
    /// Key, or prefix with `-recurse`
    #[arg(value_name = "KEY_OR_PREFIX")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let key = parse_key_or_prefix(&flags.operands)?;
    if key.is_empty() && !flags.recurse {
        return Err(missing_key_error());
    }
    if flags.since.is_some() && flags.to.is_some() {
        return Err(CliError::message("Cannot specify both -since and -to!"));
    }
    if flags.since.is_none() && (flags.recurse || flags.force) {
        return Err(CliError::message("-recurse and -force may only be provided with -since"));
    }
    let client = AgentClient::new(&flags.client, output)?;
    let (writes, summary) = match flags.since {
        Some(since) => plan_return_to_time(&client, flags, key, since, output)?,
        None => plan_return_to_version(&client, key, flags.to)?,
    };
    if writes.is_empty() {
        return output.print_line(&format!("Nothing to undo: {summary}"));
    }
    apply_differences(&client, &writes, flags.dry_run, "restored", output)?;
    if flags.dry_run { Ok(()) } else { output.print_line(&format!("Success! {summary}")) }
}

/// Returns the write, if one is needed, and a sentence about the result.
fn plan_return_to_version(
    client: &AgentClient,
    key: &str,
    index: Option<u64>,
) -> Result<(Vec<KeyWrite>, String), CliError> {
    let history = fetch_versions(client, key, None)?;
    require_versions(key, &history)?;
    require_write_access(key, &history)?;
    let index = index.map_or_else(|| find_previous_version(key, &history), Ok)?;
    // The list omits large values.
    let content = read_content(key, &fetch_versions(client, key, Some(index))?, index)?;
    let current = history.versions.iter().find(|it| it.action != KeyAction::Forget);
    if current.map(|it| read_content(key, &history, it.index.0)).transpose()?.as_ref()
        == Some(&content)
    {
        return Ok((Vec::new(), format!("{key} already has the content of version {index}")));
    }
    let expected_index = Some(history.modify_index.0);
    let write = KeyWrite { key: key.into(), content, expected_index, needs_key_check: false };
    Ok((vec![write], format!("Restored version {index} of key: {key}")))
}

fn find_previous_version(key: &str, history: &KeyVersions) -> Result<u64, CliError> {
    let mut versions = history.versions.iter().filter(|it| it.action != KeyAction::Forget).skip(1);
    let Some(previous) = versions.next().filter(|it| it.is_restorable) else {
        return Err(add_gap_hint(
            format!("Error! The history has no previous value of {key}"),
            history,
        ));
    };
    let command = format!("lictor kv undo -to {} {}", previous.index, quote_for_shell(key));
    if history.is_reversal {
        return Err(CliError::with_hint(
            format!(
                "Error! The latest change of {key} has already restored the value before. Nothing was changed."
            ),
            format!("to reverse that change anyway, run `{command}`"),
        ));
    }
    if previous.action == KeyAction::Delete {
        return Err(CliError::with_hint(
            format!(
                "Error! The key {key} did not exist before its latest change. Nothing was changed."
            ),
            format!("`{command}` deletes it, and `lictor kv history` lists its older versions"),
        ));
    }
    Ok(previous.index.0)
}

/// Returns the writes, and a sentence about the result.
fn plan_return_to_time(
    client: &AgentClient,
    flags: &Flags,
    key: &str,
    since: PastTime,
    output: &mut Output,
) -> Result<(Vec<KeyWrite>, String), CliError> {
    let time = since.to_time(period::now());
    let timestamp = time.to_rfc3339_with_millis();
    let is_relative = matches!(since, PastTime::Ago(_));
    if is_relative && !flags.dry_run && !io::stdin().is_terminal() {
        return Err(CliError::with_hint(
            "Error! Without a terminal, -since needs a timestamp, because a retry would select another time",
            format!("use `-since {timestamp}`"),
        ));
    }
    let UndoPlan { writes, locked, mut obstacles } =
        UndoPlan::fetch(client, key, flags.recurse, time)?;
    obstacles.extend(describe_ambiguous_prefix(key, &writes));
    if !locked.is_empty() {
        let text = format!(
            "keys that are used for locking have no history, and stay as they are: {}",
            list_keys(&locked)
        );
        if !flags.recurse {
            return Err(CliError::Message(format!("Error! Nothing was changed, because {text}")));
        }
        output.print_diagnostic(&format!("note: {text}"));
    }
    for obstacle in &obstacles {
        output.print_diagnostic(&format!("warning: {obstacle}"));
    }
    let count = format_key_count(writes.len());
    if !obstacles.is_empty() && !flags.force {
        if flags.dry_run {
            print_differences(&writes, output)?;
        }
        return Err(CliError::with_hint(
            "Error! Nothing was changed, because of these warnings.",
            format!("add `-force` to undo the known changes of {count} anyway"),
        ));
    }
    if writes.is_empty() {
        if !has_any_key(client, key, flags.recurse)? {
            return Err(no_match_error(key, flags.recurse));
        }
        return Ok((
            writes,
            format!("the history has no difference from the state of {timestamp}"),
        ));
    }
    if is_relative && flags.dry_run {
        output.print_diagnostic(&format!("note: this is the same as `-since {timestamp}`"));
    } else if is_relative {
        confirm(&writes, &timestamp, output)?;
    }
    Ok((writes, format!("Undid the changes of {count} since {timestamp}")))
}

fn confirm(writes: &[KeyWrite], timestamp: &str, output: &mut Output) -> Result<(), CliError> {
    for (sign, verb) in [('+', "restores"), ('~', "changes"), ('-', "deletes")] {
        let keys: Vec<_> =
            writes.iter().filter(|it| it.sign() == sign).map(KeyWrite::name).collect();
        if !keys.is_empty() {
            output.print_line(&format!(
                "This {verb} {}: {}",
                format_key_count(keys.len()),
                list_keys(&keys)
            ))?;
        }
    }
    let is_confirmed =
        output.prompt_for_confirmation(&format!("Return to the state of {timestamp}? [y/N]"))?;
    if is_confirmed { Ok(()) } else { Err(CliError::message("Nothing was changed.")) }
}

#[derive(Default)]
struct UndoPlan {
    writes: Vec<KeyWrite>,
    locked: Vec<String>,
    /// The reasons why the writes may not suffice.
    obstacles: Vec<String>,
}

impl UndoPlan {
    fn fetch(
        client: &AgentClient,
        key: &str,
        is_recursive: bool,
        since: Now,
    ) -> Result<Self, CliError> {
        let mut plan = Self::default();
        let mut denied = Vec::new();
        let mut unknown = Vec::new();
        let mut has_hidden_keys = false;
        let mut gaps = Vec::new();
        let mut cursor = Some(String::new());
        while cursor.is_some() {
            let request = ApiRequest::get(READ_CONTEXT, history_url_path(key)?)
                .with_param("since", Some(since.to_rfc3339_with_millis()))
                .with_param("recurse", Some(is_recursive.to_string()))
                .with_param("after", cursor);
            let page: UndoPage = send_history_request(client, &request)?;
            for KeyUndo { key, modify_index, step } in page.keys {
                let mut write = |content| {
                    let expected_index = Some(modify_index.0);
                    let key = key.as_bytes().to_vec();
                    plan.writes.push(KeyWrite {
                        key,
                        content,
                        expected_index,
                        needs_key_check: false,
                    });
                };
                match step {
                    UndoStep::Set { value, flags } => write(Some((decode_value(&value)?, flags))),
                    UndoStep::Delete => write(None),
                    UndoStep::Locked => plan.locked.push(key.to_string()),
                    UndoStep::Denied => denied.push(key.to_string()),
                    UndoStep::Unknown { gap } => unknown.push((gap, key.to_string())),
                }
            }
            has_hidden_keys |= page.has_hidden_keys;
            gaps.extend(page.gaps);
            cursor = page.next;
        }
        // Each page repeats the gaps, and the end of an expiry advances.
        for (index, gap) in gaps.iter().enumerate() {
            let is_same = |it: &KeyHistoryGap| {
                it.cause == gap.cause && (it.cause == KeyGapCause::Expired || it == gap)
            };
            if !gaps.iter().take(index).any(is_same) {
                plan.obstacles.push(gap.message.clone());
            }
        }
        let listed = unknown.iter().take(LISTED_KEYS_MAX);
        plan.obstacles.extend(listed.map(|(gap, key)| format!("for {key:?}, {}", gap.message)));
        if unknown.len() > LISTED_KEYS_MAX {
            plan.obstacles
                .push(format!("the history has gaps for {} keys in total", unknown.len()));
        }
        if !denied.is_empty() {
            plan.obstacles.push(format!(
                "the token may not write these changed keys: {}",
                list_keys(&denied)
            ));
        }
        if has_hidden_keys {
            plan.obstacles.push(
                "the token may not read all keys with this prefix, and others may have changed"
                    .to_owned(),
            );
        }
        Ok(plan)
    }
}

/// Points out an empty prefix, and the name of a folder that also matches other changed keys, as `app`
/// matches `app2/`.
fn describe_ambiguous_prefix(prefix: &str, writes: &[KeyWrite]) -> Option<String> {
    if prefix.is_empty() {
        return Some("the prefix is empty, so it matches every key".to_owned());
    }
    let folder = format!("{prefix}/");
    let keys = writes.iter().map(KeyWrite::name).filter(|key| key != prefix);
    let (inside, others): (Vec<_>, Vec<_>) = keys.partition(|key| key.starts_with(&folder));
    let is_ambiguous = !prefix.ends_with('/') && !inside.is_empty() && !others.is_empty();
    is_ambiguous.then(|| {
        format!("besides the folder {folder:?}, this prefix matches {}", list_keys(&others))
    })
}
