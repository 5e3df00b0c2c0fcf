//! Adapts the connection of an HTTP check to two habits of small servers that hyper rejects:
//! responding before the request has arrived, and an inexact status line. It also restores the letter
//! case of the check's header names, which hyper cannot keep.

use std::io::{self, Cursor};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::TryFutureExt as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWrite, BufReader};
use tokio_util::io::{InspectWriter, ReaderStream, StreamReader};
use tokio_util::sync::CancellationToken;

use crate::probe::connect::ProbeStream;

pub(super) fn make_tolerant(
    stream: Box<dyn ProbeStream>,
    header_names: Vec<String>,
) -> Box<dyn ProbeStream> {
    let (reader, writer) = tokio::io::split(stream);
    let request_sent = CancellationToken::new();
    let sending = request_sent.clone().cancelled_owned();
    let response = async move {
        sending.await;
        let mut reader = BufReader::new(reader);
        let mut line = Vec::new();
        (&mut reader).take(STATUS_LINE_BYTES_MAX).read_until(b'\n', &mut line).await?;
        if let [b'H', b'T', b'T', b'P', b'/', _, b'.', _, b' ', status @ ..] = line.as_slice() {
            line = [b"HTTP/1.1 ", status.trim_ascii_start()].concat();
        }
        io::Result::Ok(ReaderStream::new(Cursor::new(line).chain(reader)))
    };
    let reader = StreamReader::new(Box::pin(response.try_flatten_stream()));
    let writer = HeaderCaseWriter { writer, header_names, unsent: Vec::new() };
    Box::new(tokio::io::join(reader, InspectWriter::new(writer, move |_| request_sent.cancel())))
}

struct HeaderCaseWriter<W> {
    writer: W,
    /// Empty after the first write, which contains the request's head.
    header_names: Vec<String>,
    /// The corrected copy of the bytes that the caller will write next.
    unsent: Vec<u8>,
}

impl<W: AsyncWrite + Unpin> AsyncWrite for HeaderCaseWriter<W> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { writer, header_names, unsent } = self.get_mut();
        if !header_names.is_empty() {
            *unsent = restore_header_case(bytes.to_vec(), &std::mem::take(header_names));
        }
        let count = ready!(
            Pin::new(writer).poll_write(context, if unsent.is_empty() { bytes } else { unsent })
        )?;
        unsent.drain(..count.min(unsent.len()));
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_shutdown(context)
    }
}

fn restore_header_case(mut request: Vec<u8>, names: &[String]) -> Vec<u8> {
    for line in request.split_mut(|byte| *byte == b'\n').take_while(|line| *line != b"\r") {
        if let Some(sent) = line.split_mut(|byte| *byte == b':').next()
            && let Some(name) = names.iter().find(|it| sent.eq_ignore_ascii_case(it.as_bytes()))
        {
            sent.copy_from_slice(name.as_bytes());
        }
    }
    request
}

const STATUS_LINE_BYTES_MAX: u64 = 64;

#[tokio::test]
async fn early_response_waits_for_the_request() {
    use futures_util::FutureExt as _;
    use tokio::io::AsyncWriteExt as _;

    let server = tokio::io::join(&b"HTTP/2.0  200 OK\n\n"[..], tokio::io::sink());
    let mut stream = make_tolerant(Box::new(server), Vec::new());
    let mut response = String::new();
    assert!(stream.read_u8().now_or_never().is_none());
    stream.write_all(b"GET").await.unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    assert_eq!(response, "HTTP/1.1 200 OK\n\n");
}
