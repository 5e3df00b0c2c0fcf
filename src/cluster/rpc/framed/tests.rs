use tokio::io::duplex;

use super::*;
use crate::rpc::frame::tests::random_frame;

#[tokio::test]
async fn frames_of_all_sizes_round_trip() {
    for seed in 0..20 {
        let mut rng = fastrand::Rng::with_seed(seed);
        // Vary the stream's capacity from a single byte to more than the largest frame.
        let (near, far) = duplex(1 << rng.u32(0..18));
        let mut near = FramedStream::new(near);
        let mut far = FramedStream::new(far);
        let bytes_max = 1 << rng.u32(4..17);
        let frames: Vec<_> = (0..100).map(|_| random_frame(&mut rng, bytes_max)).collect();
        let send = async {
            for frame in &frames {
                near.queue_frame(frame.clone());
                // Flush at random, so that some frames are batched and others are written alone.
                while rng.bool() && !near.is_flushed() {
                    near.drive_io(false).await.unwrap();
                }
            }
            while !near.is_flushed() {
                near.drive_io(false).await.unwrap();
            }
        };
        let receive = async {
            let mut received = Vec::new();
            while received.len() < frames.len() {
                match far.next_frame().unwrap() {
                    Some(frame) => received.push(frame),
                    None => assert!(far.drive_io(true).await.unwrap().has_read),
                }
            }
            assert!(!far.has_partial_frame());
            received
        };
        let ((), received) = tokio::join!(send, receive);
        assert_eq!(received, frames, "seed {seed}");
    }
}

#[tokio::test]
async fn closed_stream_is_unexpected_eof() {
    let (near, far) = duplex(64);
    drop(far);
    let mut framed = FramedStream::new(near);
    let error = framed.drive_io(true).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
}

#[test]
fn write_buffer_shrinks_after_drain() {
    let mut write_buf = FrameWriteBuffer::default();
    write_buf.queue_frame(RpcFrame::Answer { id: 1, body: Bytes::from(vec![1; 1_000_000]) });
    for _ in 0..100 {
        write_buf
            .queue_frame(RpcFrame::Answer { id: 1, body: Bytes::from(vec![1; COPIED_BYTES_MAX]) });
    }
    assert!(RETAINED_BYTES_MAX < write_buf.tail.capacity());
    write_buf.advance(write_buf.remaining());
    assert_eq!((write_buf.tail.capacity(), write_buf.chunks.len()), (0, 0));
}
