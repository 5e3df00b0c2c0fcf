//! Writes a catalog and its metadata as a snapshot file.

use std::io::{self, Read, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use lictor_base::model::limits::SNAPSHOT_CHUNK_BYTES;
use lictor_base::model::name::Datacenter;
use lictor_base::model::time::Now;

use crate::catalog::archive::checksum::HashingReader;
use crate::catalog::archive::trailer::TrailerWriter;
use crate::catalog::archive::{ArchiveMeta, META_FILE, STATE_FILE, SUMS_FILE, records};
use crate::catalog::state::Catalog;

/// Writes a snapshot of a datacenter's catalog.
///
/// # Errors
/// Returns an error if writing to `sink` fails.
pub fn write(
    catalog: &Catalog,
    datacenter: &Datacenter,
    meta: ArchiveMeta,
    now: Now,
    sink: impl Write,
) -> io::Result<()> {
    // Do not save the uploaded backup chunks of a restore in progress.
    let catalog = catalog.without_pending_restore();
    write_with_state_file(|| Ok(records::state_file_reader(&catalog, datacenter)), meta, now, sink)
}

/// Writes a snapshot with the given `state.bin`.
///
/// A tar header includes the file's size, so `open_state` is called twice: once to compute the size
/// and checksum, and once to write the data.
///
/// # Errors
/// Returns an error if reading the state or writing to `sink` fails.
pub fn write_with_state_file<R: Read>(
    open_state: impl Fn() -> io::Result<R>,
    meta: ArchiveMeta,
    now: Now,
    sink: impl Write,
) -> io::Result<()> {
    let (size, state_sum) = HashingReader::new(open_state()?).finish()?;
    let meta_json = serde_json::to_vec(&ArchiveMeta { size, ..meta })?;
    let (meta_size, meta_sum) = HashingReader::new(&*meta_json).finish()?;
    let sums = format!("{meta_sum}  {META_FILE}\n{state_sum}  {STATE_FILE}\n");

    let gzip = GzEncoder::new(TrailerWriter::new(sink), Compression::fast());
    let mut tar = tar::Builder::new(io::BufWriter::with_capacity(SNAPSHOT_CHUNK_BYTES, gzip));
    let mut append = |name, size, content: &mut dyn Read| -> io::Result<()> {
        let mut header = tar::Header::new_ustar();
        header.set_size(size);
        header.set_mode(0o600);
        header.set_mtime(now.0 / 1_000);
        tar.append_data(&mut header, name, content)
    };
    append(META_FILE, meta_size, &mut &*meta_json)?;
    append(STATE_FILE, size, &mut open_state()?)?;
    append(SUMS_FILE, u64::try_from(sums.len()).unwrap_or(u64::MAX), &mut sums.as_bytes())?;
    tar.into_inner()?.into_inner()?.finish()?.finish()
}
