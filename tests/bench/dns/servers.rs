//! Column → a server on its core with its data, ready to be asked.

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

/// A column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ServerKind {
    Echo,
    /// The same, which sends as many bytes as lictor answers.
    EchoSized,
    Lictor,
    /// Knot DNS, an authoritative server.
    Knot,
    /// NSD, another.
    Nsd,
    /// What lictor takes the place of.
    Consul,
}

/// A server that runs.
pub(crate) struct BenchServer {
    pub(crate) process: PinnedProcess,
    /// Where it answers DNS.
    pub(crate) dns: SocketAddr,
    /// Where it takes registrations.
    pub(crate) http: Option<SocketAddr>,
    _dir: TempDir,
}

impl ServerKind {
    /// What the column is called.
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

    /// Whether it speaks DNS.
    pub(crate) fn is_dns(self) -> bool {
        !matches!(self, Self::Echo | Self::EchoSized)
    }

    /// Whether it can be started on this machine.
    pub(crate) fn is_installed(self, options: &BenchOptions) -> bool {
        match self {
            Self::Echo | Self::EchoSized | Self::Lictor => true,
            Self::Knot => find_program("knotd").is_some(),
            Self::Nsd => find_program("nsd").is_some(),
            Self::Consul => options.consul.is_some(),
        }
    }
}

/// Starts a server and waits until it answers from its data. An echo is told what size to send.
pub(crate) fn start(
    server_kind: ServerKind,
    options: &BenchOptions,
    datasets: &[Dataset],
    echo_bytes: usize,
) -> io::Result<BenchServer> {
    let dir = tempfile::tempdir()?;
    let core = options.server_core;
    let (port, http_port) = (free_port()?, free_port()?);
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

/// Where a server's program is; not all have `/usr/sbin` on their path.
fn find_program(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/usr/local/sbin".into()]);
    dirs.map(|dir| dir.join(program)).find(|file| file.is_file())
}

/// The command line that both kinds of agent understand.
fn agent_arguments(dns_port: u16, http_port: u16) -> io::Result<Vec<String>> {
    // `-dev` alone would have them log queries.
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

/// Asks for what is there until it is told.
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
        // Nobody listens yet: the next call says so, and that is no reason to stop.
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
    Err(io_error(format!("{} did not get ready", server_kind.title())))
}

/// How long a server may take to start, without its registrations.
const START_TIMEOUT: Duration = Duration::from_secs(60);
