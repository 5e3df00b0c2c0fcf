//! Fuzzes the rewriter of HTTP/2 frames: its output must not depend on how the input is fragmented,
//! and must need no further rewriting.

use lictor_server::filter_http2_frames;
use tokio::io::AsyncReadExt as _;

pub(crate) fn http2(frames: &[u8]) {
    let input = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", frames].concat();
    let output = rewrite(&input, 0);
    assert_eq!(rewrite(&input, input.len() * 3 / 4), output);
    assert_eq!(rewrite(&output, 0), output);
}

/// Returns the output before the first error.
fn rewrite(input: &[u8], first_read_bytes: usize) -> Vec<u8> {
    let (first, second) = input.split_at(first_read_bytes);
    let mut output = Vec::new();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let _ =
        runtime.block_on(filter_http2_frames(first.chain(second), 20_000).read_to_end(&mut output));
    output
}
