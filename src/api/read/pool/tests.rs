use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::task::unconstrained;

use super::*;

fn client(number: u8) -> ReadCaller {
    ReadCaller { client: IpAddr::from([10, 0, 0, number]), is_blocking_query: false }
}

/// Queues pairs of a client and a key while all threads are busy. Returns the keys in the order in
/// which they were read, and each request's result. The read of key 0 fails.
async fn run_queued(requests: &[(u8, usize)]) -> (Vec<usize>, Vec<Option<usize>>) {
    let pool = &ReadPool::new(1);
    let order = &Mutex::new(Vec::new());
    let busy = pool.threads.acquire_many(2).await.unwrap();
    let request = |(number, key): (u8, usize)| async move {
        let read = || -> Result<SharedResult, _> {
            order.lock().push(key);
            if key == 0 { Err(ApiError::AclsDisabled) } else { Ok(Arc::new(key)) }
        };
        let result = pool.run(client(number), Some(key), &read).await;
        result.ok().map(|result| *result.downcast::<usize>().unwrap())
    };
    let mut all = unconstrained(join_all(requests.iter().copied().map(request)));
    assert!((&mut all).now_or_never().is_none());
    // Only one thread becomes free, so that the order of the reads is that of the queue.
    busy.forget();
    pool.threads.add_permits(1);
    let results = all.await;
    (order.lock().clone(), results)
}

#[tokio::test]
async fn clients_take_turns() {
    let (order, _) = run_queued(&[(1, 1), (1, 2), (1, 3), (1, 4), (2, 5), (2, 6)]).await;
    assert_eq!(order, [1, 5, 2, 6, 3, 4]);
}

#[tokio::test]
async fn identical_reads_run_once_in_the_earliest_turn() {
    let (order, results) = run_queued(&[(1, 1), (1, 2), (1, 3), (1, 3), (2, 3)]).await;
    assert_eq!(order, [1, 3, 2]);
    assert_eq!(results, [1, 2, 3, 3, 3].map(Some));
}

#[tokio::test]
async fn failed_read_is_repeated_for_each_request() {
    assert_eq!(run_queued(&[(1, 0), (2, 0)]).await, (vec![0, 0], vec![None, None]));
}

#[test]
fn full_queue_refuses_only_new_reads_of_that_client() {
    let pool = ReadPool::new(1);
    let enqueue = |number, key| pool.enqueue(client(number), key);
    let mut queued: Vec<_> =
        (0..CLIENT_LARGE_READS_QUEUED_MAX).map(|key| enqueue(1, Some(key)).unwrap()).collect();
    assert!(matches!(enqueue(1, None), Err(ApiError::TooManyRequests(_))));
    assert!(enqueue(1, Some(0)).is_ok());
    queued.extend((2..=200).cycle().map_while(|number| enqueue(number, None).ok()));
    assert_eq!(queued.len(), LARGE_READS_QUEUED_MAX);
    // A cancelled request frees its place.
    queued.swap_remove(0);
    assert!(enqueue(1, None).is_ok());
}

#[test]
fn started_read_is_not_shared() {
    let pool = ReadPool::new(1);
    let first = pool.enqueue(client(1), Some(1)).unwrap().unwrap();
    assert!(pool.dequeue(&first));
    assert!(!Arc::ptr_eq(&first, &pool.enqueue(client(1), Some(1)).unwrap().unwrap()));
}

#[tokio::test]
async fn one_client_leaves_a_thread_for_the_others() {
    let pool = ReadPool::<()>::new(1);
    let _first = pool.wait_for_turn(client(1).client).await;
    assert!(pool.wait_for_turn(client(1).client).now_or_never().is_none());
    assert!(pool.wait_for_turn(client(2).client).now_or_never().is_some());
}

#[test]
fn blocking_queries_neither_are_refused_nor_cause_refusals() {
    let pool = ReadPool::new(1);
    let watcher = ReadCaller { is_blocking_query: true, ..client(1) };
    let _woken: Vec<_> =
        (0..=LARGE_READS_QUEUED_MAX).map(|key| pool.enqueue(watcher, Some(key)).unwrap()).collect();
    assert!(pool.enqueue(client(1), None).is_ok());
}
