use std::net::IpAddr;

use lictor_state::cluster::RpcFuture;
use tokio::time::sleep;

use super::*;

fn servers(numbers: std::ops::RangeInclusive<u8>) -> Vec<SocketAddr> {
    numbers.map(|number| SocketAddr::from(([10, 0, 0, number], 8300))).collect()
}

#[test]
fn calls_stay_at_a_server_until_it_fails() {
    let route = ServerRoute::new(1);
    assert_eq!(route.current(), None);
    route.set_servers(&servers(1..=3));
    let first = route.current().unwrap();
    route.set_servers(&servers(1..=9));
    assert_eq!(route.current(), Some(first));
    route.fail(first);
    let second = route.current().unwrap();
    assert_ne!(first, second);
    // A call that was under way to the first one fails too.
    route.fail(first);
    assert_eq!(route.current(), Some(second));
    route.set_servers(&[]);
    assert_eq!(route.current(), None);
}

#[test]
fn a_server_that_failed_gets_calls_again() {
    let route = ServerRoute::new(1);
    route.set_servers(&servers(1..=3));
    let first = route.current().unwrap();
    route.fail(first);
    let chosen = std::iter::repeat_with(|| {
        route.rebalance();
        route.current().unwrap()
    });
    assert!(chosen.take(100).any(|server| server == first));
}

#[test]
fn the_agents_of_a_pool_spread_over_its_servers() {
    let mut counts = [0; 3];
    for seed in 0..300 {
        let route = ServerRoute::new(seed);
        route.set_servers(&servers(1..=3));
        let IpAddr::V4(address) = route.current().unwrap().ip() else { unreachable!() };
        counts[usize::from(address.octets()[3]) - 1] += 1;
    }
    assert!(counts.into_iter().all(|count| 80 < count), "{counts:?}");
}

/// What all servers do.
#[derive(Clone, Copy)]
enum Does {
    /// They answer after so long.
    Answer(Duration),
    /// They let nobody in.
    Refuse,
    /// Nothing is heard of them.
    Nothing,
}

struct Servers(Mutex<Does>);

impl Servers {
    fn new(does: Does) -> (Arc<Self>, ServerRoute) {
        let route = ServerRoute::new(1);
        route.set_servers(&servers(1..=3));
        (Arc::new(Self(Mutex::new(does))), route)
    }

    fn turn(&self, does: Does) {
        *lock(&self.0) = does;
    }

    /// Asks them something; whether they answered, and after how many milliseconds.
    async fn ask(&self, route: &ServerRoute) -> (bool, u128) {
        let begun = Instant::now();
        let answered = route.retry((PATIENCE, true), || async {
            let (server, limit) = (route.known().await, Duration::from_secs(3));
            let answered =
                route.call(self, server, RpcMethod::Subscribe, Bytes::new(), limit).await;
            answered.map_err(|fault| fault.to_string())
        });
        let is_answered = answered.await.is_ok();
        (is_answered, begun.elapsed().as_millis())
    }
}

impl RpcTransport for Servers {
    fn call(&self, to: SocketAddr, call: RpcCall) -> RpcFuture<'_> {
        let does = *lock(&self.0);
        Box::pin(async move {
            let reason = String::new();
            match does {
                Does::Answer(after) if call.timeout <= after => {
                    sleep(call.timeout).await;
                    Err(RpcError::Unanswered { to, reason })
                }
                Does::Answer(after) => {
                    sleep(after).await;
                    Ok(Bytes::new())
                }
                Does::Refuse => Err(RpcError::Unsent { to, reason }),
                Does::Nothing => {
                    sleep(call.connect_timeout).await;
                    Err(RpcError::Unsent { to, reason })
                }
            }
        })
    }
}

const PATIENCE: Duration = Duration::from_secs(3);

const SOON_MS: u128 = 300;

#[tokio::test(start_paused = true)]
async fn while_all_servers_let_nobody_in_a_question_ends_soon() {
    let (servers, route) = Servers::new(Does::Refuse);
    for _ in 0..3 {
        let (is_answered, ms) = servers.ask(&route).await;
        assert!(!is_answered && ms <= SOON_MS, "{ms}");
    }
    servers.turn(Does::Answer(Duration::from_millis(1)));
    assert_eq!(servers.ask(&route).await, (true, 1));
}

#[tokio::test(start_paused = true)]
async fn while_nothing_is_heard_of_any_server_a_question_ends_soon() {
    let (servers, route) = Servers::new(Does::Nothing);
    let (is_answered, ms) = servers.ask(&route).await;
    assert!(!is_answered && 2_000 < ms, "they may be far away: {ms}");
    sleep(Duration::from_millis(100)).await;
    let (is_answered, ms) = servers.ask(&route).await;
    assert!(!is_answered && ms <= SOON_MS, "{ms}");
    // Nobody has tried for a while, so nobody knows.
    sleep(LOSS_COUNTS).await;
    servers.turn(Does::Answer(Duration::from_millis(600)));
    assert_eq!(servers.ask(&route).await, (true, 600));
}

#[tokio::test(start_paused = true)]
async fn slow_servers_are_waited_for() {
    let (servers, route) = Servers::new(Does::Answer(Duration::from_secs(10)));
    // More often than there are servers that could count as lost.
    for _ in 0..6 {
        assert_eq!(servers.ask(&route).await, (false, PATIENCE.as_millis()));
    }
    servers.turn(Does::Answer(Duration::from_millis(2_900)));
    assert_eq!(servers.ask(&route).await, (true, 2_900));
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_from_when_the_last_server_was_lost() {
    let (pool, route) = Servers::new(Does::Refuse);
    let hold = Duration::from_secs(7);
    assert_eq!(route.patience(hold), hold);
    for _ in 0..2 {
        pool.ask(&route).await;
        sleep(Duration::from_secs(2)).await;
    }
    let left = route.patience(hold).as_millis();
    assert!((2_700..3_000).contains(&left), "{left}");
    for _ in 0..2 {
        sleep(Duration::from_secs(2)).await;
        pool.ask(&route).await;
    }
    assert_eq!(route.patience(hold), PATIENCE_MIN, "there is time to look whether one is back");
    // One that nobody has tried yet is no lost one.
    route.set_servers(&servers(3..=4));
    assert_eq!(route.patience(hold), hold);
}
