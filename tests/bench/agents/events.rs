//! Leads the site through each event, and prints a table of the results.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

use crate::fleet::{Fleet, LightAgent, Tally};
use crate::gossip::LightPool;
use crate::machine::{Machine, WEB};
use crate::site::{SERVERS, Site, count_addresses};
use crate::{BenchOptions, io_error};

struct Benchmark {
    site: Site,
    fleet: Arc<Fleet>,
    /// Makes the changes. It is not a member, and has no subscription.
    writer: LightAgent,
    /// The number of changes so far.
    changes: usize,
    tasks: JoinSet<()>,
}

pub(crate) async fn measure(options: BenchOptions, gossip: &Handle) -> io::Result<()> {
    let site = Site::start_servers(&options)?;
    let mut tasks = JoinSet::new();
    let pool = LightPool::start(gossip, &mut tasks)?;
    let tls = site.client_tls()?;
    let tally = Mutex::default();
    let has_daily_traffic = AtomicBool::new(false);
    let fleet = Arc::new(Fleet { options, pool, tls, tally, has_daily_traffic });
    let writer = LightAgent::new(&fleet, Machine(u16::MAX));
    let mut bench = Benchmark { site, fleet, writer, changes: 0, tasks };
    println!("| | {} agents |\n|---|---|", bench.fleet.options.agents);
    bench.wait_for_healthy_servers().await?;
    let first_term = bench.term().await;
    bench.start_cold().await?;
    bench.rest().await?;
    bench.begin_ordinary_day().await?;
    bench.make_single_changes().await?;
    bench.deploy().await?;
    print_row("elections up to here", bench.term().await - first_term);
    bench.restart_servers().await?;
    bench.lose_zone().await
}

impl Benchmark {
    async fn start_cold(&mut self) -> io::Result<()> {
        let agents = self.fleet.options.agents;
        let started = Instant::now();
        let cpu = self.site.server_cpu();
        let mut ticks = interval(BOOT_INTERVAL);
        for machine in self.machines() {
            ticks.tick().await;
            self.tasks.spawn(LightAgent::new(&self.fleet, machine).run());
        }
        let has_all = async || {
            // Reading the logs is expensive.
            sleep(Duration::from_micros(200) * agents.into()).await;
            self.find_logged("member joined").len() == usize::from(agents)
        };
        self.wait_until("all have joined", has_all).await?;
        print_row("cold start, until all have joined (s)", started.elapsed().as_secs_f64());
        self.wait_until("all have registered", async || {
            self.fleet.tally.lock().registered == agents
        })
        .await?;
        print_row("until all instances are registered (s)", started.elapsed().as_secs_f64());
        print_row("CPU time per server until then (s)", self.cpu_per_server_since(cpu));
        let join_bytes = self.fleet.tally.lock().join_bytes;
        print_row("member lists per join (kB)", join_bytes as f64 / f64::from(agents) / 1e3);
        self.site.add_agents(CLIENTS)?;
        self.wait_until("all have prefetched", async || {
            self.fleet.tally.lock().prefetched == agents
        })
        .await?;
        self.wait_for_dns(|_| true).await?;
        self.wait_for_silence().await?;
        print_row("until all agents are up to date and idle (s)", started.elapsed().as_secs_f64());
        let BenchOptions { instances, daemons, .. } = self.fleet.options;
        let instances = f64::from(agents) * f64::from(instances + daemons);
        let bytes = self.writer.measure_prefetch().await as f64;
        self.check_row("prefetch per instance (bytes)", bytes / instances, 100.0)
    }

    async fn rest(&self) -> io::Result<()> {
        let seconds = f64::from(self.fleet.options.seconds);
        let cpu = self.site.server_cpu();
        sleep(Duration::from_secs_f64(seconds)).await;
        print_row(
            "rest, CPU per server (% of a core)",
            self.cpu_per_server_since(cpu) / seconds * 100.0,
        );
        let [server, client] = self.site.resident_mib();
        print_row("memory of a server (MiB)", server);
        print_row("memory of a real client agent (MiB)", client);
        self.check_row(
            "calls per agent and second",
            self.per_agent(self.take_tally().responses) / seconds,
            1.0,
        )
    }

    /// The daily traffic continues during all later events.
    async fn begin_ordinary_day(&self) -> io::Result<()> {
        let seconds = f64::from(self.fleet.options.seconds);
        self.fleet.has_daily_traffic.store(true, Ordering::Relaxed);
        // The first reports fill the servers' lists of consumers.
        sleep(Duration::from_secs_f64(seconds / 2.0)).await;
        let cpu = self.site.server_cpu();
        self.take_tally();
        sleep(Duration::from_secs_f64(seconds)).await;
        let cpu = self.cpu_per_server_since(cpu);
        let tally = self.take_tally();
        let Tally { lookup_reports, coordinates, outputs, response_bytes, .. } = tally;
        print_row("ordinary day, lookup reports per second", lookup_reports as f64 / seconds);
        print_row("writes per second", (coordinates + outputs) as f64 / seconds);
        let agents_per_server = f64::from(self.fleet.options.agents) / f64::from(SERVERS);
        print_row(
            "an agent's CPU time at its server (µs/s)",
            cpu / seconds / agents_per_server * 1e6,
        );
        // The agent that has written the output receives its own node.
        let bytes = self.per_agent(response_bytes) / outputs.max(1) as f64;
        self.check_row("new output of one check, per agent (bytes)", bytes, 100.0)
    }

    async fn make_single_changes(&mut self) -> io::Result<()> {
        let mut lags = Vec::new();
        let mut sizes = Vec::new();
        for _ in 0..5 {
            let (write, tally) = self.change_and_wait().await?;
            lags.push(find_longest_lag(&[write], &tally) * 1e3);
            let updates = tally.updates.iter().filter(|it| it.includes(write.0));
            sizes.extend(updates.map(|it| it.bytes as f64));
            // A server refills its burst of responses in this time.
            sleep(Duration::from_micros(200) * self.fleet.options.agents.into()).await;
        }
        print_row("one change, until the last agent has it (ms)", median(lags));
        self.check_row("its size for one subscriber (bytes)", median(sizes), 1_500.0)
    }

    async fn deploy(&mut self) -> io::Result<()> {
        let seconds = self.fleet.options.seconds;
        let started = Instant::now();
        let cpu = self.site.server_cpu();
        let mut writes = Vec::new();
        let mut times = Vec::new();
        let mut ticks = interval(DEPLOY_INTERVAL);
        while started.elapsed().as_secs() < seconds.into() {
            ticks.tick().await;
            let (revision, sent) = self.change().await?;
            times.push(sent.elapsed().as_secs_f64() * 1e3);
            writes.push((revision, sent));
        }
        let cpu = self.cpu_per_server_since(cpu);
        let elapsed = started.elapsed().as_secs_f64();
        let responses = self.fleet.tally.lock().responses as f64 / f64::from(SERVERS);
        let (_, tally) = self.change_and_wait().await?;
        print_row("deploy, writes per second (of 20)", writes.len() as f64 / elapsed);
        print_row("median write (ms)", median(times));
        print_row("longest lag of an agent (s)", find_longest_lag(&writes, &tally));
        print_row("CPU per server (% of a core)", cpu / elapsed * 100.0);
        print_row("CPU per response (µs)", cpu / responses * 1e6);
        let calls = self.per_agent(tally.responses) / (writes.len() + 1) as f64;
        self.check_row("responses per agent and change", calls, 4.0)
    }

    async fn restart_servers(&mut self) -> io::Result<()> {
        let mut longest = 0.0_f64;
        for number in 0..SERVERS {
            let started = Instant::now();
            self.site.restart(number)?;
            self.change_and_wait().await?;
            longest = longest.max(started.elapsed().as_secs_f64());
            let has_catalog = async || count_addresses(number, WEB).await.is_ok_and(|it| 0 < it);
            self.wait_until("the server answers DNS", has_catalog).await?;
            self.wait_for_healthy_servers().await?;
        }
        print_row("a server restarts, until a change has reached all (s)", longest);
        self.fleet.has_daily_traffic.store(false, Ordering::Relaxed);
        self.wait_for_silence().await?;
        self.fleet.has_daily_traffic.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn lose_zone(&mut self) -> io::Result<()> {
        let dead: Vec<_> = self.machines().filter(|it| it.is_in_lost_zone()).collect();
        let term = self.term().await;
        let started = Instant::now();
        self.tasks.spawn(Arc::clone(&self.fleet.pool).lose_power(dead.clone()));
        self.wait_for_dns(|it| !it.is_in_lost_zone()).await?;
        print_row(
            "a third lose power, until they have left `web` (s)",
            started.elapsed().as_secs_f64(),
        );
        let dead = BTreeSet::from_iter(dead);
        self.wait_until("all have failed", async || dead.is_subset(&self.find_logged(FAILED)))
            .await?;
        print_row("elections meanwhile", self.term().await - term);
        let failures = self.site.find_logged_agents(FAILED).len();
        print_row("false failures in the whole run", (failures - dead.len()) as f64);
        Ok(())
    }

    /// Changes the next instance of `web`. Returns the revision and the start of the write.
    async fn change(&mut self) -> io::Result<(u64, Instant)> {
        let machines: Vec<_> = self.machines().filter(|it| it.runs_web()).collect();
        let started = Instant::now();
        while started.elapsed().as_secs() < self.fleet.options.timeout {
            // A failed write may have been applied, so each attempt makes another change.
            self.changes += 1;
            let Some(machine) = machines.get(self.changes % machines.len()) else { break };
            let command = machine.registration(WEB, self.changes);
            if let Some(revision) = self.writer.write(command).await {
                return Ok((revision, started));
            }
        }
        Err(io_error("no write succeeds"))
    }

    /// Makes a change, waits until every agent has it, and takes the tally.
    async fn change_and_wait(&mut self) -> io::Result<((u64, Instant), Tally)> {
        let (revision, started) = self.change().await?;
        let has_all = async || {
            let tally = self.fleet.tally.lock();
            let updates = tally.updates.iter().filter(|it| it.includes(revision));
            usize::from(self.fleet.options.agents) <= updates.count()
        };
        self.wait_until("all have received a change", has_all).await?;
        Ok(((revision, started), self.take_tally()))
    }

    async fn wait_for_dns(&self, is_live: impl Fn(Machine) -> bool) -> io::Result<()> {
        let expected = self.machines().filter(|it| it.runs_web() && is_live(*it)).count();
        for number in SERVERS..SERVERS + CLIENTS {
            let is_right = async || {
                count_addresses(number, WEB).await.is_ok_and(|it| usize::from(it) == expected)
            };
            self.wait_until("the client agents resolve `web`", is_right).await?;
        }
        Ok(())
    }

    /// Waits for a second in which at most one percent of the agents get a response.
    async fn wait_for_silence(&self) -> io::Result<()> {
        let is_silent = async || {
            sleep(Duration::from_secs(1)).await;
            self.per_agent(self.take_tally().responses) <= 0.01
        };
        self.wait_until("the agents are idle", is_silent).await
    }

    async fn wait_for_healthy_servers(&self) -> io::Result<()> {
        let is_healthy = async || {
            let health = self.site.get(0, "operator/autopilot/health").await.unwrap_or_default();
            health.get("FailureTolerance").is_some_and(|it| *it == 1)
        };
        self.wait_until("the servers are healthy", is_healthy).await
    }

    async fn wait_until(&self, condition: &str, is_met: impl AsyncFn() -> bool) -> io::Result<()> {
        let poll = async {
            while !is_met().await {
                sleep(POLL_INTERVAL).await;
            }
        };
        let seconds = self.fleet.options.timeout;
        let result = timeout(Duration::from_secs(seconds), poll).await;
        result.map_err(|_| io_error(format!("waited {seconds} s in vain until {condition}")))
    }

    async fn term(&self) -> f64 {
        self.site.statistic(0, "raft/term").await.and_then(|it| it.parse().ok()).unwrap_or(f64::NAN)
    }

    fn find_logged(&self, message: &str) -> BTreeSet<Machine> {
        self.site.find_logged_agents(message).into_iter().map(Machine).collect()
    }

    fn machines(&self) -> impl Iterator<Item = Machine> + use<> {
        (0..self.fleet.options.agents).map(Machine)
    }

    fn take_tally(&self) -> Tally {
        std::mem::take(&mut self.fleet.tally.lock())
    }

    fn per_agent(&self, count: usize) -> f64 {
        count as f64 / f64::from(self.fleet.options.agents)
    }

    fn cpu_per_server_since(&self, before: Duration) -> f64 {
        self.site.server_cpu().saturating_sub(before).as_secs_f64() / f64::from(SERVERS)
    }

    fn check_row(&self, label: &str, value: f64, limit: f64) -> io::Result<()> {
        print_row(label, value);
        if self.fleet.options.check && limit < value {
            return Err(io_error(format!("{label}: {value} exceeds {limit}")));
        }
        Ok(())
    }
}

/// Returns the longest time from the start of a write until an agent had it, in seconds.
fn find_longest_lag(writes: &[(u64, Instant)], tally: &Tally) -> f64 {
    let lags = tally.updates.iter().filter_map(|update| {
        let (_, started) =
            writes.get(writes.partition_point(|(it, _)| *it <= update.old_revision))?;
        Some(update.received.saturating_duration_since(*started))
    });
    lags.max().unwrap_or_default().as_secs_f64()
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

fn print_row(label: &str, value: f64) {
    let decimals =
        if value.fract() == 0.0 || 100.0 <= value { 0 } else { 1 + usize::from(value < 1.0) };
    println!("| {label} | {value:.decimals$} |");
}

const CLIENTS: u8 = 2;

/// At this interval, 5,000 machines boot within ten seconds.
const BOOT_INTERVAL: Duration = Duration::from_millis(2);

const DEPLOY_INTERVAL: Duration = Duration::from_millis(50);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

const FAILED: &str = "member failed";
