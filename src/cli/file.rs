//! A file, or stdin for `-` → its bytes, or its text.

use std::ffi::OsStr;
use std::io::Read;

use lictor_base::model::limits::CLIENT_BODY_BYTES_MAX;
use lictor_base::model::text;

use crate::cli::fault::Fault;

/// Its bytes, as they are.
pub(in crate::cli) fn bytes(file: &OsStr) -> Result<Vec<u8>, Fault> {
    let source: Box<dyn Read> = match file.to_str() {
        Some("-") => Box::new(std::io::stdin()),
        _ => Box::new(fs_err::File::open(file).map_err(Fault::File)?),
    };
    let mut bytes = Vec::new();
    let most = u64::try_from(CLIENT_BODY_BYTES_MAX).unwrap_or(u64::MAX);
    source.take(most).read_to_end(&mut bytes).map_err(Fault::File)?;
    if bytes.len() == CLIENT_BODY_BYTES_MAX {
        let file = file.display();
        return Err(Fault::Refused(format!("Error! {file} is longer than {most} bytes")));
    }
    Ok(bytes)
}

pub(in crate::cli) fn text(file: &OsStr) -> Result<String, Fault> {
    let bytes = bytes(file)?;
    let text = text::decode(&bytes).map_err(|fault| Fault::Advised {
        text: format!("Error! {}: {}", fault.location(&file.to_string_lossy()), fault.kind),
        hint: fault.kind.hint().to_owned(),
    })?;
    Ok(text.into_owned())
}
