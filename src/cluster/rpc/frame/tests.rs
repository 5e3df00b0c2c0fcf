use super::*;

/// Parses one frame. Returns `None` if `bytes` is incomplete.
fn parse_frame(bytes: &[u8]) -> Result<Option<RpcFrame>, RpcFrameError> {
    let Some(header) = FrameHeader::parse(bytes)? else { return Ok(None) };
    let body = bytes.get(HEADER_BYTES..HEADER_BYTES + header.body_bytes);
    Ok(body.map(|body| header.into_frame(Bytes::copy_from_slice(body))))
}

fn encode_frame(frame: RpcFrame) -> Vec<u8> {
    let (header, body) = frame.into_parts();
    let mut bytes = BytesMut::new();
    header.encode(&mut bytes);
    [&bytes[..], &body[..]].concat()
}

/// Generates a random frame whose body, if any, is shorter than `bytes_max`.
pub(in crate::rpc) fn random_frame(rng: &mut fastrand::Rng, bytes_max: usize) -> RpcFrame {
    let id = rng.u64(..);
    let body = Bytes::from(vec![rng.u8(..); rng.usize(..bytes_max)]);
    let reason = body.slice(..body.len().min(RPC_REASON_BYTES_MAX));
    match rng.u8(..6) {
        0 => {
            let timeout = Duration::from_millis(rng.u32(..).into());
            RpcFrame::Call { id, method: rng.u8(..), timeout, body }
        }
        1 => RpcFrame::Cancel { id },
        2 => RpcFrame::Answer { id, body },
        3 => RpcFrame::Refusal { id, reason },
        4 => RpcFrame::Failure { id, reason },
        _ => RpcFrame::Alive,
    }
}

#[test]
fn frames_round_trip_and_prefixes_are_incomplete() {
    let mut rng = fastrand::Rng::with_seed(1);
    for _ in 0..2_000 {
        let frame = random_frame(&mut rng, 200);
        let bytes = encode_frame(frame.clone());
        assert_eq!(parse_frame(&bytes), Ok(Some(frame)));
        for end in 0..bytes.len() {
            assert_eq!(parse_frame(&bytes[..end]), Ok(None));
        }
    }
}

#[test]
fn call_wire_format_is_stable() {
    let timeout = Duration::from_millis(0x0102);
    let call = RpcFrame::Call { id: 7, method: 4, timeout, body: Bytes::from_static(b"ab") };
    let expected = [0, 0, 0, 2, 1, 4, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0, 7, b'a', b'b'];
    assert_eq!(encode_frame(call), expected);
}

#[test]
fn invalid_header_is_rejected() {
    let too_large = |kind, bytes, bytes_max| RpcFrameError::TooLarge { kind, bytes, bytes_max };
    let cases = [
        // A body length of 4 GiB.
        ([0xff, 0xff, 0xff, 0xff, 1], too_large(FrameKind::Call, u32::MAX, RPC_BODY_BYTES_MAX)),
        ([0, 0x80, 0, 1, 3], too_large(FrameKind::Answer, 8_388_609, RPC_BODY_BYTES_MAX)),
        ([0, 0, 0x10, 1, 4], too_large(FrameKind::Refusal, 4_097, RPC_REASON_BYTES_MAX)),
        ([0, 0, 0, 1, 2], too_large(FrameKind::Cancel, 1, 0)),
        ([0, 0, 0, 1, 6], too_large(FrameKind::Alive, 1, 0)),
        ([0, 0, 0, 0, 0], RpcFrameError::UnknownKind(0)),
        ([0, 0, 0, 0, 7], RpcFrameError::UnknownKind(7)),
    ];
    for (prefix, error) in cases {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..5].copy_from_slice(&prefix);
        assert_eq!(parse_frame(&bytes), Err(error));
    }
}
