//! Adapts the connection of an HTTP check to two habits of small servers that hyper rejects:
//! responding before the request has arrived, and an inexact status line.

use std::io::{self, Cursor};

use futures_util::TryFutureExt as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio_util::io::{InspectWriter, ReaderStream, StreamReader};
use tokio_util::sync::CancellationToken;

use crate::probe::connect::ProbeStream;

pub(super) fn make_tolerant(stream: Box<dyn ProbeStream>) -> Box<dyn ProbeStream> {
    let ((reader, writer), request_sent) = (tokio::io::split(stream), CancellationToken::new());
    let sending = request_sent.clone().cancelled_owned();
    let response = async move {
        sending.await;
        let (mut reader, mut line) = (BufReader::new(reader), Vec::new());
        (&mut reader).take(STATUS_LINE_BYTES_MAX).read_until(b'\n', &mut line).await?;
        if let [b'H', b'T', b'T', b'P', b'/', _, b'.', _, b' ', status @ ..] = line.as_slice() {
            line = [b"HTTP/1.1 ", status.trim_ascii_start()].concat();
        }
        io::Result::Ok(ReaderStream::new(Cursor::new(line).chain(reader)))
    };
    let reader = StreamReader::new(Box::pin(response.try_flatten_stream()));
    Box::new(tokio::io::join(reader, InspectWriter::new(writer, move |_| request_sent.cancel())))
}

const STATUS_LINE_BYTES_MAX: u64 = 64;

#[tokio::test]
async fn early_response_waits_for_the_request() {
    use futures_util::FutureExt as _;
    use tokio::io::AsyncWriteExt as _;

    let server = tokio::io::join(&b"HTTP/2.0  200 OK\n\n"[..], tokio::io::sink());
    let (mut stream, mut response) = (make_tolerant(Box::new(server)), String::new());
    assert!(stream.read_u8().now_or_never().is_none());
    stream.write_all(b"GET").await.unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    assert_eq!(response, "HTTP/1.1 200 OK\n\n");
}
