use super::*;

/// The frame that these bytes are, or why they are none; nothing if they are too few.
fn read(bytes: &[u8]) -> Result<Option<Frame>, CallFrameFault> {
    let Some(head) = Head::read(bytes)? else { return Ok(None) };
    let body = bytes.get(HEAD_BYTES..HEAD_BYTES + head.body_bytes);
    Ok(body.map(|body| head.join(Bytes::copy_from_slice(body))))
}

fn bytes(frame: Frame) -> Vec<u8> {
    let (head, body) = frame.split();
    let mut bytes = BytesMut::new();
    head.write(&mut bytes);
    [&bytes[..], &body[..]].concat()
}

/// Any frame, with a body of less than `bytes_max` bytes where it has one.
pub(in crate::rpc) fn any_frame(rng: &mut fastrand::Rng, bytes_max: usize) -> Frame {
    let id = rng.u64(..);
    let body = Bytes::from(vec![rng.u8(..); rng.usize(..bytes_max)]);
    let reason = body.slice(..body.len().min(RPC_REASON_BYTES_MAX));
    match rng.u8(..6) {
        0 => {
            let timeout = Duration::from_millis(rng.u32(..).into());
            Frame::Call { id, method: rng.u8(..), timeout, body }
        }
        1 => Frame::Cancel { id },
        2 => Frame::Answer { id, body },
        3 => Frame::Refusal { id, reason },
        4 => Frame::Failure { id, reason },
        _ => Frame::Alive,
    }
}

#[test]
fn every_frame_reads_as_itself_and_no_part_of_it_as_anything() {
    let mut rng = fastrand::Rng::with_seed(1);
    for _ in 0..2_000 {
        let frame = any_frame(&mut rng, 200);
        let bytes = bytes(frame.clone());
        assert_eq!(read(&bytes), Ok(Some(frame)));
        for end in 0..bytes.len() {
            assert_eq!(read(&bytes[..end]), Ok(None));
        }
    }
}

#[test]
fn the_bytes_of_a_call_stay_what_they_are() {
    let timeout = Duration::from_millis(0x0102);
    let call = Frame::Call { id: 7, method: 4, timeout, body: Bytes::from_static(b"ab") };
    let expected = [0, 0, 0, 2, 1, 4, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0, 7, b'a', b'b'];
    assert_eq!(bytes(call), expected);
}

#[test]
fn bytes_that_are_no_frame_are_refused_by_their_head() {
    let too_large = |kind, bytes, bytes_max| CallFrameFault::TooLarge { kind, bytes, bytes_max };
    let cases = [
        // 4 GiB
        ([0xff, 0xff, 0xff, 0xff, 1], too_large(FrameKind::Call, u32::MAX, RPC_BODY_BYTES_MAX)),
        ([0, 0x80, 0, 1, 3], too_large(FrameKind::Answer, 8_388_609, RPC_BODY_BYTES_MAX)),
        ([0, 0, 0x10, 1, 4], too_large(FrameKind::Refusal, 4_097, RPC_REASON_BYTES_MAX)),
        ([0, 0, 0, 1, 2], too_large(FrameKind::Cancel, 1, 0)),
        ([0, 0, 0, 1, 6], too_large(FrameKind::Alive, 1, 0)),
        ([0, 0, 0, 0, 0], CallFrameFault::Kind(0)),
        ([0, 0, 0, 0, 7], CallFrameFault::Kind(7)),
    ];
    for (beginning, fault) in cases {
        let mut bytes = [0; HEAD_BYTES];
        bytes[..5].copy_from_slice(&beginning);
        assert_eq!(read(&bytes), Err(fault));
    }
}
