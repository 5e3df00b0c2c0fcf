//! Stores a server's history in the file `history.log` of its data directory.
//!
//! Each line has a CRC-32 in eight hexadecimal digits, a space and a record in JSON. A reader skips
//! the lines that it cannot use. Nothing is synced, so that Raft's syncs never wait for this file.

use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use fs_err::{File, OpenOptions};
use lictor_base::durable::{AtomicFile, Durability};
use lictor_base::model::report::history::ServiceEvent;
use lictor_base::model::report::recent_changes::RecentChange;
use lictor_base::model::time::Now;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum HistoryRecord {
    Event(Arc<ServiceEvent>),
    /// The start and the end of a period of recording. A later record may extend it.
    Coverage(Now, Now),
    Catalog(RecentChange),
    Member(RecentChange),
}

impl HistoryRecord {
    /// Appends the record's line, and returns its length.
    pub(super) fn encode(&self, lines: &mut Vec<u8>) -> usize {
        let start = lines.len();
        let mut json = Vec::with_capacity(LINE_BYTES_TYPICAL);
        // Writing to a `Vec` cannot fail.
        let _ = serde_json::to_writer(&mut json, self);
        // The line break comes first, so that a torn write does not damage the next record.
        let _ = write!(lines, "\n{:08x} ", crc32fast::hash(&json));
        lines.extend(json);
        lines.len() - start
    }

    fn decode(line: &[u8]) -> Option<Self> {
        let (checksum, json) = std::str::from_utf8(line).ok()?.trim_end().split_once(' ')?;
        let is_intact = u32::from_str_radix(checksum, 16) == Ok(crc32fast::hash(json.as_bytes()));
        is_intact.then(|| serde_json::from_str(json).ok())?
    }
}

/// Passes each line to `visit` with its length. The record of a damaged line is `None`.
pub(super) fn read_records(
    path: &Path,
    mut visit: impl FnMut(Option<HistoryRecord>, usize),
) -> io::Result<()> {
    let size = match fs_err::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        metadata => metadata?.len(),
    };
    let mut reader = BufReader::new(File::open(path)?.take(size));
    let mut line = Vec::new();
    while 0 < reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? {
        if !line.trim_ascii().is_empty() {
            visit(HistoryRecord::decode(&line), line.len());
        }
        line.clear();
    }
    Ok(())
}

/// Fails if the file is missing, so that a deleted file is written again in full.
pub(super) fn append(path: &Path, lines: &[u8]) -> io::Result<()> {
    OpenOptions::new().append(true).open(path)?.write_all(lines)
}

/// Replaces the file, and returns its new size.
pub(super) fn rewrite(path: &Path, records: &[HistoryRecord]) -> io::Result<usize> {
    let new = AtomicFile::create(path, &path.with_extension("tmp"))?;
    let mut writer = BufWriter::new(&new.file);
    let mut line = Vec::new();
    let mut size = 0;
    for record in records {
        size += record.encode(&mut line);
        writer.write_all(&line)?;
        line.clear();
    }
    writer.into_inner().map_err(io::IntoInnerError::into_error)?;
    new.commit(Durability::ProcessCrash)?;
    Ok(size)
}

pub(super) const FILE_NAME: &str = "history.log";

const LINE_BYTES_TYPICAL: usize = 512;

const LINE_BYTES_MAX: u64 = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_version_0_12_0_keep_their_meaning() {
        for line in [
            r#"4bbda5c8 {"event":{"at":{"time":1000,"revision":7,"number":0},"kind":"left","service":"web","node":"n1","id":"web-1","counts":{"InDNS":1,"Instances":2,"Maintenance":1},"action":"maintenance","by":{"source":"api","accessor":"4f1c9a2e-0000-4000-8000-000000000000","description":"bot"},"detail":"release"}}"#,
            r#"c50d0e55 {"coverage":[1000,2000]}"#,
            r#"303a0d09 {"catalog":{"revision":7,"time":1000,"kind":"check","node":"n1","service":"web","id":"up","state":"critical","output":"refused"}}"#,
            r#"f55c5d9f {"member":{"revision":0,"time":1000,"kind":"node","node":"n1","service":null,"id":"","state":"left","output":""}}"#,
        ] {
            let mut encoded = Vec::new();
            HistoryRecord::decode(line.as_bytes()).unwrap().encode(&mut encoded);
            assert_eq!(String::from_utf8(encoded).unwrap().trim(), line);
            assert!(HistoryRecord::decode(line.replace("1000", "1001").as_bytes()).is_none());
        }
    }
}
