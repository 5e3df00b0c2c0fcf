//! Splits `state.bin` into its header and its records.

use std::io::{self, BufRead, Read as _};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use lictor_base::model::limits::SNAPSHOT_RECORD_BYTES_MAX;
use lictor_base::model::number::Revision;
use rmpv::Value;

use crate::catalog::archive::records::packed::map_entry;

/// Returns the last index in the header of a `state.bin`.
///
/// # Errors
/// Returns a user-facing message if the file has no valid header.
pub fn read_last_index(source: &mut dyn BufRead) -> Result<u64, String> {
    read_header(source).map(|(_, last_index)| last_index.0)
}

/// Returns the header of `state.bin`, and the last index in it.
pub(super) fn read_header(source: &mut dyn BufRead) -> Result<(Value, Revision), String> {
    let header = read_msgpack_value(source).unwrap_or(Value::Nil);
    let last_index = map_entry(&header, "LastIndex").as_u64().map(Revision);
    let last_index =
        last_index.ok_or("neither Consul nor lictor wrote it; save the snapshot again")?;
    Ok((header, last_index))
}

/// Calls `load` on a second thread with the type and value of each record, because decompressing,
/// hashing and parsing take as long as loading. Returns the error of the earliest record.
pub(super) fn for_each_record_in_background(
    source: &mut dyn BufRead,
    mut load: impl FnMut(u8, &Value) -> Result<(), String> + Send,
) -> Result<(), String> {
    let (sender, batches) = sync_channel::<RecordBatch>(1);
    let load_all = move || {
        batches.into_iter().flatten().try_for_each(|parsed| {
            let (number, kind, record) = parsed?;
            load(kind, &record).map_err(|error| format!("record {number}: {error}"))
        })
    };
    thread::scope(|scope| {
        let loader =
            thread::Builder::new().name("snapshot".to_owned()).spawn_scoped(scope, load_all);
        let loader = loader.map_err(|error| format!("cannot start a thread: {error}"))?;
        send_records(source, &sender);
        drop(sender);
        loader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// The number, type and value of consecutive records.
type RecordBatch = Vec<Result<(u64, u8, Value), String>>;

/// Stops at the end of the file, after an error, or when the receiver has stopped.
fn send_records(source: &mut dyn BufRead, sender: &SyncSender<RecordBatch>) {
    let mut number = 0;
    let mut has_more = true;
    while has_more {
        let mut batch = Vec::new();
        let mut counted = (&mut *source).take(u64::MAX);
        while has_more && u64::MAX - counted.limit() < BATCH_BYTES {
            number += 1;
            let parsed = read_record(&mut counted, number).transpose();
            has_more = matches!(parsed, Some(Ok(_)));
            batch.extend(parsed.map(|it| it.map(|(kind, record)| (number, kind, record))));
        }
        has_more &= sender.send(batch).is_ok();
    }
}

/// Returns the type and value of the next record, or `None` at the end of the file. `number`
/// identifies the record in errors.
pub(super) fn read_record(
    source: &mut dyn BufRead,
    number: u64,
) -> Result<Option<(u8, Value)>, String> {
    let Some(kind) = (&mut *source).bytes().next() else { return Ok(None) };
    let kind = kind.map_err(|error| error.to_string())?;
    let record = read_msgpack_value(source).map_err(|error| {
        format!("record {number} cannot be read as MessagePack ({error}); save the snapshot again")
    })?;
    Ok(Some((kind, record)))
}

fn read_msgpack_value(source: &mut dyn BufRead) -> io::Result<Value> {
    let buffered = source.fill_buf()?;
    // The byte 0xc1 is invalid in MessagePack, but `rmpv` would decode it as nil instead of
    // failing.
    if buffered.first() == Some(&MSGPACK_RESERVED_BYTE) {
        return Err(io::Error::other("invalid first byte"));
    }
    // Most records are in the buffer as a whole, and a slice is much faster to read.
    let mut rest = buffered.take(SNAPSHOT_RECORD_BYTES_MAX);
    if let Ok(value) = rmpv::decode::read_value_with_max_depth(&mut rest, DEPTH_MAX) {
        let length = buffered.len() - rest.get_ref().len();
        source.consume(length);
        return Ok(value);
    }
    let mut limited = source.take(SNAPSHOT_RECORD_BYTES_MAX);
    rmpv::decode::read_value_with_max_depth(&mut limited, DEPTH_MAX).map_err(|error| match limited
        .limit()
    {
        0 => io::Error::other(format!("it is larger than {SNAPSHOT_RECORD_BYTES_MAX} bytes")),
        _ => error.into(),
    })
}

const BATCH_BYTES: u64 = 64 * 1024;

/// The only byte that cannot start a MessagePack value.
const MSGPACK_RESERVED_BYTE: u8 = 0xc1;

/// Recursion limit for the `rmpv` decoder. Embedded JSON can be nested 128 levels deep, and `rmpv`
/// counts each level twice.
const DEPTH_MAX: usize = 300;
