use std::collections::VecDeque;

use parking_lot::Mutex;

use super::*;

/// A listener that yields the scripted results in order, then blocks forever.
struct ScriptedListener(Mutex<VecDeque<io::Result<u32>>>);

impl Accept for ScriptedListener {
    type Stream = u32;
    type Peer = ();

    async fn accept_connection(&self) -> io::Result<(u32, ())> {
        let next = self.0.lock().pop_front();
        match next {
            Some(next) => next.map(|stream| (stream, ())),
            None => std::future::pending().await,
        }
    }
}

/// Runs the accept loop on `results`, and asserts which connections it accepts and how long it
/// sleeps in total.
async fn check(results: Vec<io::Result<u32>>, expected: &[u32], pause: Duration) {
    let listener = ScriptedListener(Mutex::new(results.into()));
    let stop = CancellationToken::new();
    let mut connections = JoinSet::new();
    let mut streams = Vec::new();
    let started = Instant::now();
    let mut last = started;
    let accepting =
        accept_until_stopped(&listener, "test", &mut connections, &stop, |_, stream, ()| {
            streams.push(stream);
            last = Instant::now();
        });
    // The paused clock advances automatically once all tasks are idle.
    let _ = tokio::time::timeout(Duration::from_secs(3_600), accepting).await;
    assert_eq!(streams, expected);
    assert_eq!(last - started, pause);
}

fn os_error(errno: Errno) -> io::Result<u32> {
    Err(io::Error::from_raw_os_error(errno as i32))
}

#[tokio::test(start_paused = true)]
async fn resource_exhaustion_is_retried_after_delay() {
    let results = vec![Ok(1), os_error(Errno::EMFILE), os_error(Errno::ENOMEM), Ok(2)];
    check(results, &[1, 2], 2 * ACCEPT_RETRY_DELAY).await;
}

#[tokio::test(start_paused = true)]
async fn aborted_connection_causes_no_delay() {
    check(vec![os_error(Errno::ECONNABORTED), Ok(1)], &[1], Duration::ZERO).await;
}

#[tokio::test(start_paused = true)]
async fn panic_drops_only_one_connection() {
    let results = VecDeque::from([Ok(1), Ok(2), Ok(3)]);
    let listener = ScriptedListener(Mutex::new(results));
    let stop = CancellationToken::new();
    let mut connections = JoinSet::new();
    let served = CancellationToken::new();
    let mut streams = Vec::new();
    let accepting =
        accept_until_stopped(&listener, "test", &mut connections, &stop, |open, stream, ()| {
            assert!(stream != 2, "simulated bug in the second connection");
            streams.push(stream);
            open.spawn(served.clone().cancelled_owned());
        });
    let _ = tokio::time::timeout(Duration::from_secs(3_600), accepting).await;
    assert_eq!((streams, connections.len()), (vec![1, 3], 2));
}

#[tokio::test(start_paused = true)]
async fn stop_takes_priority_over_pending_connections() {
    let listener = ScriptedListener(Mutex::new([Ok(1)].into()));
    let stop = CancellationToken::new();
    stop.cancel();
    let mut connections = JoinSet::new();
    let on_connection = |_: &mut JoinSet<()>, _, ()| panic!("accepted a connection after shutdown");
    accept_until_stopped(&listener, "test", &mut connections, &stop, on_connection).await;
}
