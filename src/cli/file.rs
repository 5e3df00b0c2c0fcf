//! Reads a file, or stdin for `-`, as bytes or as text, and creates files.

use std::ffi::OsStr;
use std::io::{Read, Write as _};
use std::path::Path;

use fs_err::OpenOptions;
use fs_err::os::unix::fs::OpenOptionsExt as _;
use lictor_base::model::limits::CLIENT_BODY_BYTES_MAX;
use lictor_base::util::text;

use crate::error::CliError;

pub(crate) fn read_bytes(file: &OsStr) -> Result<Vec<u8>, CliError> {
    let source: Box<dyn Read> = match file.to_str() {
        Some("-") => Box::new(std::io::stdin()),
        _ => Box::new(fs_err::File::open(file).map_err(CliError::File)?),
    };
    let mut bytes = Vec::new();
    let bytes_max = u64::try_from(CLIENT_BODY_BYTES_MAX).unwrap_or(u64::MAX);
    source.take(bytes_max).read_to_end(&mut bytes).map_err(CliError::File)?;
    if bytes.len() == CLIENT_BODY_BYTES_MAX {
        let file = file.display();
        return Err(CliError::Message(format!("Error! {file} is longer than {bytes_max} bytes")));
    }
    Ok(bytes)
}

pub(crate) fn read_text(file: &OsStr) -> Result<String, CliError> {
    let bytes = read_bytes(file)?;
    let text = text::decode(&bytes).map_err(|error| {
        CliError::with_hint(
            format!("Error! {}: {}", error.location(&file.to_string_lossy()), error.kind),
            error.kind.hint().to_owned(),
        )
    })?;
    Ok(text.into_owned())
}

/// Creates a file with the given permissions. Fails if it exists.
pub(crate) fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), CliError> {
    let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    let written = file.and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.map_err(CliError::File)
}
