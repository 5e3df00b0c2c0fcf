use axum::body::to_bytes as read;

use super::*;

async fn check(pretty: bool, texts: Vec<String>) {
    let expected = to_json_bytes(pretty, &texts).unwrap();
    let body = stream_json_list(pretty, texts.into(), |pretty, text| {
        serialize_as_one_element_list(pretty, text)
    });
    assert_eq!(read(body, usize::MAX).await.unwrap(), expected);
}

#[tokio::test]
async fn chunks_concatenate_to_the_unchunked_json() {
    for pretty in [false, true] {
        check(pretty, vec!["a".to_owned()]).await;
        check(pretty, vec!["],[".to_owned(), "\n]\n".to_owned(), String::new()]).await;
        check(pretty, vec!["x".repeat(CHUNK_BYTES / 3); 10]).await;
        check(pretty, vec!["x".repeat(CHUNK_BYTES * 2); 3]).await;
    }
}

#[tokio::test]
async fn serialization_error_aborts_the_body() {
    let serialize: fn(bool, &u8) -> _ = |_, _| Err(ApiError::Internal("no".to_owned()));
    assert!(read(stream_json_list(false, [1].into(), serialize), usize::MAX).await.is_err());
}
