use std::io::Read as _;

use super::*;
use crate::response::chunked;

fn check(accepted: &[&str], expected: bool) {
    let mut headers = HeaderMap::new();
    for value in accepted {
        headers.append(header::ACCEPT_ENCODING, HeaderValue::from_str(value).unwrap());
    }
    assert_eq!(client_accepts_gzip(&headers), expected, "{accepted:?}");
}

#[test]
fn gzip_is_accepted_by_name_or_wildcard() {
    check(&[], false);
    check(&["gzip"], true);
    check(&["deflate, GZIP;q=0.5"], true);
    check(&["deflate", "gzip"], true);
    check(&["deflate, br"], false);
    check(&["*"], true);
    check(&["*;q=0"], false);
}

#[test]
fn zero_weight_rejects_gzip() {
    check(&["gzip;q=0"], false);
    check(&["gzip; q=0.0, *"], false);
    check(&["gzip;q=x"], false);
    check(&["*;q=0, gzip"], true);
}

/// Returns the `Content-Encoding` header and the body after compression.
async fn compress_body(body: Body) -> (Option<HeaderValue>, Vec<u8>) {
    let response = compress_response(Response::new(body)).await;
    let coding = response.headers().get(header::CONTENT_ENCODING).cloned();
    let bytes = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    (coding, bytes.to_vec())
}

#[tokio::test]
async fn small_and_large_bodies_round_trip() {
    for length in [1, 100, INLINE_COMPRESSION_BYTES_MAX, 1_000_000] {
        let plain: Vec<u8> = (0..=250).cycle().take(length).collect();
        let (coding, compressed) = compress_body(Body::from(plain.clone())).await;
        assert_eq!(coding.unwrap(), "gzip");
        let mut decompressed = Vec::new();
        flate2::read::GzDecoder::new(compressed.as_slice()).read_to_end(&mut decompressed).unwrap();
        assert_eq!(decompressed, plain);
    }
}

#[tokio::test]
async fn chunked_body_is_compressed_incrementally() {
    let texts: Vec<String> = (0..5000).map(|number: u32| number.to_string().repeat(20)).collect();
    let plain = serde_json::to_vec(&texts).unwrap();
    let body = chunked::stream_json_list(false, texts.into(), |pretty, text| {
        chunked::serialize_as_one_element_list(pretty, text)
    });
    let mut response = Response::new(body);
    response.extensions_mut().insert(ChunkedList);
    let response = compress_response(response).await;
    assert_eq!(response.headers()[header::CONTENT_ENCODING], "gzip");
    let compressed = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    let mut decompressed = Vec::new();
    flate2::read::GzDecoder::new(&compressed[..]).read_to_end(&mut decompressed).unwrap();
    assert_eq!(decompressed, plain);
}

#[tokio::test]
async fn streams_and_empty_bodies_are_not_compressed() {
    let chunks = stream::iter([Ok::<_, std::io::Error>("piece")]);
    assert_eq!(compress_body(Body::from_stream(chunks)).await, (None, b"piece".to_vec()));
    assert_eq!(compress_body(Body::empty()).await, (None, Vec::new()));
}
