//! Starts each DNS server under test on its own core and loads its data.

use std::fs;
use std::io::{self, BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use tempfile::TempDir;

use crate::data::{self, Dataset};
use crate::process::{PinnedProcess, free_port};
use crate::query::{self, ExpectedResponse};
use crate::{BenchOptions, io_error, register};

/// A server under test, shown as one column of the results table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ServerKind {
    Echo,
    /// A UDP echo whose replies are as large as lictor's answers.
    EchoSized,
    Lictor,
    /// Knot DNS, an authoritative server.
    Knot,
    /// NSD, an authoritative server.
    Nsd,
    /// HashiCorp Consul; needs `--consul`.
    Consul,
}

pub(crate) struct BenchServer {
    pub(crate) process: PinnedProcess,
    pub(crate) dns: SocketAddr,
    /// Address of the HTTP API. Only lictor and Consul have one.
    pub(crate) http: Option<SocketAddr>,
    _dir: TempDir,
}

impl ServerKind {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Echo => "echo",
            Self::EchoSized => "echo, answer-sized",
            Self::Lictor => "lictor",
            Self::Knot => "Knot",
            Self::Nsd => "NSD",
            Self::Consul => "Consul",
        }
    }

    pub(crate) fn is_dns(self) -> bool {
        !matches!(self, Self::Echo | Self::EchoSized)
    }

    pub(crate) fn is_installed(self, options: &BenchOptions) -> bool {
        match self {
            Self::Echo | Self::EchoSized | Self::Lictor => true,
            Self::Knot => find_program("knotd").is_some(),
            Self::Nsd => find_program("nsd").is_some(),
            Self::Consul => options.consul.is_some(),
        }
    }
}

/// Starts a server and waits until it answers from its data. `echo_bytes` sets the reply size of an
/// echo server.
pub(crate) fn start(
    server_kind: ServerKind,
    options: &BenchOptions,
    datasets: &[Dataset],
    echo_bytes: usize,
) -> io::Result<BenchServer> {
    let dir = tempfile::tempdir()?;
    let core = options.server_core;
    let port = free_port()?;
    let http_port = free_port()?;
    let dns = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let http = SocketAddr::from((Ipv4Addr::LOCALHOST, http_port));
    let mut server = match server_kind {
        ServerKind::Echo | ServerKind::EchoSized => return start_echo(core, echo_bytes, dir),
        ServerKind::Lictor | ServerKind::Consul => {
            let program = match server_kind {
                ServerKind::Consul => {
                    options.consul.as_ref().ok_or_else(|| io_error("no --consul"))?
                }
                _ => &options.lictor,
            };
            let arguments = agent_arguments(port, http_port)?;
            let process =
                PinnedProcess::start(&core.to_string(), program, &arguments, Stdio::null())?;
            BenchServer { process, dns, http: Some(http), _dir: dir }
        }
        ServerKind::Knot => {
            fs::write(dir.path().join("consul.zone"), data::zone_file(datasets))?;
            let file = dir.path().join("knot.conf");
            fs::write(&file, knot_config(dir.path(), port))?;
            let process = start_installed("knotd", core, &file)?;
            BenchServer { process, dns, http: None, _dir: dir }
        }
        ServerKind::Nsd => {
            fs::write(dir.path().join("consul.zone"), data::zone_file(datasets))?;
            let file = dir.path().join("nsd.conf");
            fs::write(&file, nsd_config(dir.path(), port))?;
            let process = start_installed("nsd", core, &file)?;
            BenchServer { process, dns, http: None, _dir: dir }
        }
    };
    if let Some(http) = server.http {
        register::wait_for_leader(http, || server.process.has_exited())?;
        for dataset in datasets {
            let all = data::instances(*dataset)
                .iter()
                .map(data::BenchInstance::to_registration)
                .collect();
            register::register_all(http, all)?;
        }
    }
    wait_for_answer(&mut server, server_kind)?;
    Ok(server)
}

fn start_echo(core: usize, echo_bytes: usize, dir: TempDir) -> io::Result<BenchServer> {
    let program = std::env::current_exe()?;
    let arguments = ["--serve-echo".to_owned(), echo_bytes.to_string()];
    let mut process =
        PinnedProcess::start(&core.to_string(), &program, &arguments, Stdio::piped())?;
    let mut line = String::new();
    if let Some(output) = process.child.stdout.take() {
        BufReader::new(output).read_line(&mut line)?;
    }
    let port: u16 = line.trim().parse().map_err(|_| io_error("the echo did not start"))?;
    let dns = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    Ok(BenchServer { process, dns, http: None, _dir: dir })
}

fn start_installed(program: &str, core: usize, config_file: &Path) -> io::Result<PinnedProcess> {
    let program =
        find_program(program).ok_or_else(|| io_error(format!("{program}: not installed")))?;
    let mut arguments = vec!["-c".to_owned(), config_file.display().to_string()];
    if program.ends_with("nsd") {
        arguments.push("-d".to_owned());
    }
    PinnedProcess::start(&core.to_string(), &program, &arguments, Stdio::null())
}

/// Searches `PATH` for a program, and also the `sbin` directories, which not every user has in
/// `PATH`.
fn find_program(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/usr/local/sbin".into()]);
    dirs.map(|dir| dir.join(program)).find(|file| file.is_file())
}

/// Returns command-line arguments that work for both lictor and Consul.
fn agent_arguments(dns_port: u16, http_port: u16) -> io::Result<Vec<String>> {
    // Set the log level, because `-dev` alone would log queries.
    let mut arguments: Vec<String> =
        ["agent", "-dev", "-log-level=info", "-node", "bench", "-grpc-port", "-1"]
            .into_iter()
            .map(str::to_owned)
            .collect();
    let ports = [
        ("-dns-port", dns_port),
        ("-http-port", http_port),
        ("-server-port", free_port()?),
        ("-serf-lan-port", free_port()?),
        ("-serf-wan-port", free_port()?),
    ];
    for (flag, port) in ports {
        arguments.extend([flag.to_owned(), port.to_string()]);
    }
    Ok(arguments)
}

fn knot_config(dir: &Path, port: u16) -> String {
    let dir = dir.display();
    format!(
        "server:\n  rundir: {dir}\n  listen: 127.0.0.1@{port}\n  udp-workers: 1\n  tcp-workers: 1\n\
         \x20 background-workers: 1\n  tcp-max-clients: 10000\n\
         database:\n  storage: {dir}\n\
         zone:\n- domain: consul\n  file: {dir}/consul.zone\n  zonefile-sync: -1\n  journal-content: none\n"
    )
}

fn nsd_config(dir: &Path, port: u16) -> String {
    let dir = dir.display();
    format!(
        "server:\n ip-address: 127.0.0.1@{port}\n server-count: 1\n username: \"\"\n zonesdir: {dir}\n\
         \x20pidfile: {dir}/nsd.pid\n xfrdir: {dir}\n xfrdfile: {dir}/xfrd.state\n database: \"\"\n\
         \x20zonelistfile: {dir}/zone.list\n cookie-secret-file: {dir}/cookies\n rrl-ratelimit: 0\n\
         \x20tcp-count: 10000\n\
         \x20logfile: {dir}/nsd.log\n\
         remote-control:\n control-enable: no\n\
         zone:\n name: consul\n zonefile: consul.zone\n"
    )
}

/// Queries an existing name until the server answers it.
fn wait_for_answer(server: &mut BenchServer, server_kind: ServerKind) -> io::Result<()> {
    let started = Instant::now();
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.connect(server.dns)?;
    socket.set_read_timeout(Some(Duration::from_millis(100)))?;
    let name = if server.http.is_some() { "bench.node.consul" } else { "ns.consul" };
    let query = query::encode(name, query::TYPE_A, 1, true);
    let expected = ExpectedResponse::Dns { rcode: query::NOERROR, answers_min: 1 };
    let mut answer = [0; 4_096];
    while started.elapsed() < START_TIMEOUT && !server.process.has_exited() {
        // Ignore send errors, which occur until the server is listening.
        let _ = socket.send(&query);
        match socket.recv(&mut answer) {
            Ok(length)
                if query::is_expected(answer.get(..length).unwrap_or(&[]), None, expected) =>
            {
                return Ok(());
            }
            Ok(_) => {}
            Err(_) => std::thread::yield_now(),
        }
    }
    Err(io_error(format!("{} did not become ready", server_kind.title())))
}

/// Time limit for a server to start, excluding registrations.
const START_TIMEOUT: Duration = Duration::from_secs(60);
