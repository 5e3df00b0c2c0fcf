//! Decodes Base64 as Go does, so that the values which Consul accepts are valid.

use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine as _, alphabet};

/// Decodes padded Base64 (RFC 4648 §4), and skips line breaks. The `base64` command and MIME
/// encoders insert them.
///
/// # Errors
/// Returns an error whose offset refers to `text`, including its line breaks.
pub fn decode_base64(text: &str) -> Result<Vec<u8>, DecodeError> {
    const LINE_BREAKS: [char; 2] = ['\r', '\n'];
    ENGINE.decode(text.replace(LINE_BREAKS, "")).map_err(|error| {
        let DecodeError::InvalidByte(offset, byte) = error else { return error };
        let mut symbols = text.bytes().enumerate().filter(|it| !LINE_BREAKS.contains(&it.1.into()));
        DecodeError::InvalidByte(symbols.nth(offset).map_or(offset, |it| it.0), byte)
    })
}

/// Go ignores the unused bits of the last symbol.
const ENGINE: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_and_unused_bits_are_ignored() {
        for text in ["aGk=", "aG\nk=\n", "\r\naGk\r\n=", "aGl="] {
            assert_eq!(decode_base64(text).unwrap(), b"hi", "{text:?}");
        }
        assert_eq!(decode_base64("\n").unwrap(), b"");
    }

    #[test]
    fn other_input_is_rejected_at_its_own_offset() {
        assert_eq!(decode_base64("aG\r\n!="), Err(DecodeError::InvalidByte(4, b'!')));
        for text in ["aG k=", "aGk", "aGk=\naGk=", "a-_="] {
            assert!(decode_base64(text).is_err(), "{text:?}");
        }
    }
}
