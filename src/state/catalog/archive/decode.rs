//! Converts a snapshot file to a stream of JSON objects, like `consul snapshot decode`.

use std::io::{self, BufReader, Read};

use flate2::read::GzDecoder;
use lictor_base::model::limits::SNAPSHOT_META_BYTES_MAX;
use serde_json::{Value as Json, json};

use crate::catalog::archive::{META_FILE, STATE_FILE, records};

/// Calls `emit` with `{Type, Data}` for the metadata and for each record. The objects include
/// secrets. Checksums are not verified; [`super::read()`] does that.
///
/// # Errors
/// Returns an error if the file is malformed, or if `emit` fails.
pub fn decode(source: impl Read, mut emit: impl FnMut(&Json) -> io::Result<()>) -> io::Result<()> {
    let mut emit_record = |name: &str, data: Json| emit(&json!({ "Type": name, "Data": data }));
    let mut tar = tar::Archive::new(GzDecoder::new(source));
    for entry in tar.entries()?.raw(true) {
        let entry = entry?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        if name == META_FILE {
            let meta = serde_json::from_reader(entry.take(SNAPSHOT_META_BYTES_MAX))?;
            emit_record("SnapshotHeader", meta)?;
        } else if name == STATE_FILE {
            records::decode_records(&mut BufReader::new(entry), &mut emit_record)?;
        }
    }
    Ok(())
}
