use tokio::io::duplex;

use super::*;
use crate::rpc::frame::tests::any_frame;

#[tokio::test]
async fn frames_of_all_sizes_arrive_as_they_were_sent() {
    for seed in 0..20 {
        let mut rng = fastrand::Rng::with_seed(seed);
        // From streams that take a byte at a time to such that take everything.
        let (near, far) = duplex(1 << rng.u32(0..18));
        let (mut near, mut far) = (Wire::new(near), Wire::new(far));
        let bytes_max = 1 << rng.u32(4..17);
        let frames: Vec<_> = (0..100).map(|_| any_frame(&mut rng, bytes_max)).collect();
        let send = async {
            for frame in &frames {
                near.push(frame.clone());
                // Some leave together, some alone.
                while rng.bool() && !near.is_written() {
                    near.exchange(false).await.unwrap();
                }
            }
            while !near.is_written() {
                near.exchange(false).await.unwrap();
            }
        };
        let receive = async {
            let mut received = Vec::new();
            while received.len() < frames.len() {
                match far.next().unwrap() {
                    Some(frame) => received.push(frame),
                    None => assert!(far.exchange(true).await.unwrap().has_read),
                }
            }
            assert!(!far.is_reading());
            received
        };
        let ((), received) = tokio::join!(send, receive);
        assert_eq!(received, frames, "seed {seed}");
    }
}

#[tokio::test]
async fn a_stream_that_ends_is_an_error() {
    let (near, far) = duplex(64);
    drop(far);
    let mut wire = Wire::new(near);
    let fault = wire.exchange(true).await.unwrap_err();
    assert_eq!(fault.kind(), io::ErrorKind::UnexpectedEof);
}

#[test]
fn a_large_body_takes_memory_of_its_own_and_gives_it_back() {
    let mut outbox = WriteBuffer::default();
    outbox.push(Frame::Answer { id: 1, body: Bytes::from(vec![1; 1_000_000]) });
    for _ in 0..100 {
        outbox.push(Frame::Answer { id: 1, body: Bytes::from(vec![1; COPIED_BYTES_MAX]) });
    }
    assert!(KEPT_BYTES_MAX < outbox.tail.capacity());
    outbox.advance(outbox.remaining());
    assert_eq!((outbox.tail.capacity(), outbox.pieces.len()), (0, 0));
}
