//! Rewrites a client's header blocks (RFC 7541) so that `h2` accepts the URLs that HTTP/1.1 accepts.
//!
//! Percent-encoding a path changes its size, which would put `h2`'s dynamic table out of step with
//! the client's. The table is therefore kept here, and `h2` receives only literals and references to
//! the static table. `h2` validates them.

use std::collections::VecDeque;

use httlib_huffman::DecoderSpeed;

use crate::http::request_line::{ILLEGAL_IN_URL, encode_illegal_bytes};

#[derive(Default)]
pub(super) struct HeaderRewriter {
    /// The newest entry comes first. This has every entry of the client's table, and may have older
    /// ones, because it ignores size updates and the size of static names.
    table: VecDeque<HeaderField>,
    table_bytes: usize,
}

struct HeaderField {
    name: FieldName,
    value: Vec<u8>,
}

#[derive(Clone)]
enum FieldName {
    /// An index into the static table.
    Static(usize),
    Literal(Vec<u8>),
}

impl HeaderRewriter {
    /// Returns `None` if the block is malformed. A result above `bytes_max` is replaced by a request
    /// that is just too large, to which `h2` responds with 431.
    pub(super) fn rewrite(&mut self, mut block: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
        let mut output = Vec::new();
        // The rest of an oversized block still changes the table.
        let append = |field: &HeaderField, output: &mut Vec<u8>| {
            if output.len() <= bytes_max {
                field.encode(output);
            }
        };
        while let Some(&first) = block.first() {
            match first {
                INDEXED.. => match read_integer(&mut block, 0x7f)? {
                    ..FIRST_DYNAMIC_INDEX => output.push(first),
                    index => append(self.table.get(index - FIRST_DYNAMIC_INDEX)?, &mut output),
                },
                LITERAL_WITH_INDEXING.. => {
                    let field = self.read_literal(&mut block, 0x3f)?;
                    append(&field, &mut output);
                    self.insert(field);
                }
                TABLE_SIZE_UPDATE.. => _ = read_integer(&mut block, 0x1f)?,
                _ => append(&self.read_literal(&mut block, 0x0f)?, &mut output),
            }
        }
        if bytes_max < output.len() {
            output = GET_ROOT.to_vec();
            HeaderField { name: FieldName::Literal(b"x".to_vec()), value: vec![b'x'; bytes_max] }
                .encode(&mut output);
        }
        Some(output)
    }

    fn read_literal(&self, input: &mut &[u8], mask: u8) -> Option<HeaderField> {
        let name = match read_integer(input, mask)? {
            0 => FieldName::Literal(read_string(input)?),
            index @ ..FIRST_DYNAMIC_INDEX => FieldName::Static(index),
            index => self.table.get(index - FIRST_DYNAMIC_INDEX)?.name.clone(),
        };
        Some(HeaderField { name, value: read_string(input)? })
    }

    fn insert(&mut self, field: HeaderField) {
        self.table_bytes += field.size_bytes();
        self.table.push_front(field);
        while TABLE_BYTES_MAX < self.table_bytes
            && let Some(oldest) = self.table.pop_back()
        {
            self.table_bytes -= oldest.size_bytes();
        }
    }
}

impl HeaderField {
    /// Appends the field as a literal without indexing (RFC 7541 §6.2.2).
    fn encode(&self, output: &mut Vec<u8>) {
        let is_path = match &self.name {
            FieldName::Static(index) => {
                write_integer(output, *index, 0x0f);
                PATH_INDEXES.contains(index)
            }
            FieldName::Literal(name) => {
                output.push(0);
                write_string(output, name);
                name == b":path"
            }
        };
        let encoded = is_path.then(|| encode_illegal_bytes(&self.value, ILLEGAL_IN_URL)).flatten();
        write_string(output, encoded.as_ref().unwrap_or(&self.value));
    }

    fn size_bytes(&self) -> usize {
        let name_bytes = match &self.name {
            FieldName::Static(_) => 0,
            FieldName::Literal(name) => name.len(),
        };
        ENTRY_OVERHEAD_BYTES + name_bytes + self.value.len()
    }
}

fn read_string(input: &mut &[u8]) -> Option<Vec<u8>> {
    let is_huffman = 0x80 <= *input.first()?;
    let length = read_integer(input, 0x7f)?;
    let encoded = input.split_off(..length)?;
    let mut decoded = Vec::new();
    if is_huffman {
        httlib_huffman::decode(encoded, &mut decoded, DecoderSpeed::OneBit).ok()?;
    } else {
        decoded.extend(encoded);
    }
    Some(decoded)
}

fn write_string(output: &mut Vec<u8>, bytes: &[u8]) {
    write_integer(output, bytes.len(), 0x7f);
    output.extend(bytes);
}

/// Reads an integer whose first byte has the bits in `mask` (RFC 7541 §5.1).
fn read_integer(input: &mut &[u8], mask: u8) -> Option<usize> {
    let mut value = usize::from(input.split_off_first()? & mask);
    if value < usize::from(mask) {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *input.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[expect(clippy::cast_possible_truncation, reason = "each byte takes the lowest bits")]
fn write_integer(output: &mut Vec<u8>, value: usize, mask: u8) {
    let Some(mut rest) = value.checked_sub(mask.into()) else { return output.push(value as u8) };
    output.push(mask);
    while 0x80 <= rest {
        output.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    output.push(rest as u8);
}

// RFC 7541 §4.1, §6 and Appendix A, and RFC 9113 §6.5.2.
const INDEXED: u8 = 0x80;
const LITERAL_WITH_INDEXING: u8 = 0x40;
const TABLE_SIZE_UPDATE: u8 = 0x20;
const FIRST_DYNAMIC_INDEX: usize = 62;
const PATH_INDEXES: [usize; 2] = [4, 5];
const ENTRY_OVERHEAD_BYTES: usize = 32;
const TABLE_BYTES_MAX: usize = 4_096;

/// The pseudo-headers of `GET /` over HTTPS.
const GET_ROOT: [u8; 3] = [0x82, 0x87, 0x84];

#[test]
fn path_is_encoded_in_every_representation() {
    let mut rewriter = HeaderRewriter::default();
    // A literal with a Huffman code, one that enters the table, and references to its entry and name.
    for block in
        [&b"\x04\x82\x63\xf9"[..], b"\x44\x02/\"", b"\xbe", b"\x7e\x02/\"", b"\x3f\x01\xbf"]
    {
        assert_eq!(rewriter.rewrite(block, 100).unwrap(), b"\x04\x04/%22");
    }
    assert_eq!(rewriter.rewrite(b"\x82\x40\x01a\x01\"", 100).unwrap(), b"\x82\0\x01a\x01\"");
    assert_eq!(rewriter.rewrite(b"\xc1", 100), None);
}
