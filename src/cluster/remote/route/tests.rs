use std::net::IpAddr;

use lictor_state::cluster::RpcFuture;
use tokio::time::sleep;

use super::*;

fn server_addresses(numbers: std::ops::RangeInclusive<u8>) -> Vec<SocketAddr> {
    numbers.map(|number| SocketAddr::from(([10, 0, 0, number], 8300))).collect()
}

#[test]
fn route_sticks_to_server_until_it_fails() {
    let route = ServerRoute::new(1);
    assert_eq!(route.current(), None);
    route.set_servers(&server_addresses(1..=3));
    let first = route.current().unwrap();
    route.set_servers(&server_addresses(1..=9));
    assert_eq!(route.current(), Some(first));
    route.fail_over(first);
    let second = route.current().unwrap();
    assert_ne!(first, second);
    // A second call that was in flight to the first server also fails.
    route.fail_over(first);
    assert_eq!(route.current(), Some(second));
    route.set_servers(&[]);
    assert_eq!(route.current(), None);
}

#[test]
fn failed_server_is_used_again_after_rebalance() {
    let route = ServerRoute::new(1);
    route.set_servers(&server_addresses(1..=3));
    let first = route.current().unwrap();
    route.fail_over(first);
    let chosen = std::iter::repeat_with(|| {
        route.reshuffle_servers();
        route.current().unwrap()
    });
    assert!(chosen.take(100).any(|server| server == first));
}

#[test]
fn agents_spread_evenly_over_servers() {
    let mut counts = [0; 3];
    for seed in 0..300 {
        let route = ServerRoute::new(seed);
        route.set_servers(&server_addresses(1..=3));
        let IpAddr::V4(address) = route.current().unwrap().ip() else { unreachable!() };
        counts[usize::from(address.octets()[3]) - 1] += 1;
    }
    assert!(counts.into_iter().all(|count| 80 < count), "{counts:?}");
}

#[derive(Clone, Copy)]
enum ServerBehavior {
    RespondAfter(Duration),
    /// Connections are refused immediately.
    Refuse,
    /// Connection attempts time out.
    Blackhole,
}

struct FakeServers(Mutex<ServerBehavior>);

impl FakeServers {
    fn new(behavior: ServerBehavior) -> (Arc<Self>, ServerRoute) {
        let route = ServerRoute::new(1);
        route.set_servers(&server_addresses(1..=3));
        (Arc::new(Self(Mutex::new(behavior))), route)
    }

    fn set_behavior(&self, behavior: ServerBehavior) {
        *self.0.lock() = behavior;
    }

    async fn call_current(&self, route: &ServerRoute) -> Result<Bytes, RpcError> {
        let server = route.wait_for_server().await;
        let method = RpcMethod::Subscribe;
        route.call_and_track_reachability(self, server, method, Bytes::new(), REQUEST_TIMEOUT).await
    }

    /// Sends a request, and returns whether it succeeded and the elapsed milliseconds.
    async fn timed_request(&self, route: &ServerRoute) -> (bool, u128) {
        let started = Instant::now();
        let result = route.retry_with_backoff((REQUEST_TIMEOUT, true), || async {
            self.call_current(route).await.map_err(|error| error.to_string())
        });
        let is_answered = result.await.is_ok();
        (is_answered, started.elapsed().as_millis())
    }
}

impl RpcTransport for FakeServers {
    fn call(&self, to: SocketAddr, call: RpcCall) -> RpcFuture<'_> {
        let behavior = *self.0.lock();
        Box::pin(async move {
            let reason = String::new();
            match behavior {
                ServerBehavior::RespondAfter(after) if call.timeout <= after => {
                    sleep(call.timeout).await;
                    Err(RpcError::Unanswered { to, reason })
                }
                ServerBehavior::RespondAfter(after) => {
                    sleep(after).await;
                    Ok(Bytes::new())
                }
                ServerBehavior::Refuse => Err(RpcError::Unsent { to, reason }),
                ServerBehavior::Blackhole => {
                    sleep(call.connect_timeout).await;
                    Err(RpcError::Unsent { to, reason })
                }
            }
        })
    }
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

const FAIL_FAST_MS: u128 = 300;

#[tokio::test(start_paused = true)]
async fn request_fails_fast_while_all_servers_refuse() {
    let (servers, route) = FakeServers::new(ServerBehavior::Refuse);
    for _ in 0..3 {
        let (is_answered, ms) = servers.timed_request(&route).await;
        assert!(!is_answered && ms <= FAIL_FAST_MS, "{ms}");
    }
    servers.set_behavior(ServerBehavior::RespondAfter(Duration::from_millis(1)));
    assert_eq!(servers.timed_request(&route).await, (true, 1));
}

#[tokio::test(start_paused = true)]
async fn request_fails_fast_while_all_servers_time_out() {
    let (servers, route) = FakeServers::new(ServerBehavior::Blackhole);
    let (is_answered, ms) = servers.timed_request(&route).await;
    assert!(!is_answered && 2_000 < ms, "the first request allows for a slow link: {ms}");
    sleep(Duration::from_millis(100)).await;
    let (is_answered, ms) = servers.timed_request(&route).await;
    assert!(!is_answered && ms <= FAIL_FAST_MS, "{ms}");
    // Without a recent failure, the route no longer assumes an outage.
    sleep(FAILURE_TTL).await;
    servers.set_behavior(ServerBehavior::RespondAfter(Duration::from_millis(600)));
    assert_eq!(servers.timed_request(&route).await, (true, 600));
}

#[tokio::test(start_paused = true)]
async fn rolling_restart_is_not_an_outage() {
    let (servers, route) = FakeServers::new(ServerBehavior::Refuse);
    for _ in 0..3 {
        servers.set_behavior(ServerBehavior::Refuse);
        servers.call_current(&route).await.unwrap_err();
        assert!(!route.has_lost_all_servers());
        servers.set_behavior(ServerBehavior::RespondAfter(Duration::ZERO));
        servers.call_current(&route).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn slow_servers_are_not_marked_lost() {
    let (servers, route) = FakeServers::new(ServerBehavior::RespondAfter(Duration::from_secs(10)));
    // Send more requests than there are servers, so that every server times out.
    for _ in 0..6 {
        assert_eq!(servers.timed_request(&route).await, (false, REQUEST_TIMEOUT.as_millis()));
    }
    servers.set_behavior(ServerBehavior::RespondAfter(Duration::from_millis(2_900)));
    assert_eq!(servers.timed_request(&route).await, (true, 2_900));
}

#[tokio::test(start_paused = true)]
async fn timeout_counts_from_start_of_outage() {
    let (pool, route) = FakeServers::new(ServerBehavior::Refuse);
    let hold_timeout = Duration::from_secs(7);
    assert_eq!(route.timeout_adjusted_for_outage(hold_timeout), hold_timeout);
    for _ in 0..2 {
        pool.timed_request(&route).await;
        sleep(Duration::from_secs(2)).await;
    }
    let left = route.timeout_adjusted_for_outage(hold_timeout).as_millis();
    assert!((2_700..3_000).contains(&left), "{left}");
    for _ in 0..2 {
        sleep(Duration::from_secs(2)).await;
        pool.timed_request(&route).await;
    }
    assert_eq!(
        route.timeout_adjusted_for_outage(hold_timeout),
        OUTAGE_TIMEOUT,
        "some time remains to find a recovered server"
    );
    // A new server does not count as unreachable until a call to it fails.
    route.set_servers(&server_addresses(3..=4));
    assert_eq!(route.timeout_adjusted_for_outage(hold_timeout), hold_timeout);
}
