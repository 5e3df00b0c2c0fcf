//! Runs the real agents of the site: three servers and a few client agents.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use lictor_base::http_client::{self, ProxyUse};
use lictor_base::model::config::tls::{TlsConfig, TlsFiles};
use lictor_base::model::name::Datacenter;
use lictor_base::tls::{AgentTls, ServerCertNames};
use regex::Regex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::process::PinnedProcess;
use crate::{BenchOptions, io_error};

pub(crate) struct Site {
    /// The servers come first.
    agents: Vec<PinnedProcess>,
    dir: TempDir,
    binary: PathBuf,
    cores: String,
    is_secure: bool,
    http: reqwest::Client,
}

impl Site {
    pub(crate) fn start_servers(options: &BenchOptions) -> io::Result<Self> {
        let mut site = Self {
            agents: Vec::new(),
            dir: tempfile::tempdir()?,
            binary: fs_err::canonicalize(&options.lictor)?,
            cores: options.cores.clone(),
            is_secure: options.secure,
            http: http_client::builder(None, ProxyUse::Never).build().map_err(io::Error::other)?,
        };
        for arguments in ["ca create", "cert create -server", "cert create -client"] {
            let mut command = Command::new(&site.binary);
            command.arg("tls").args(arguments.split(' ')).current_dir(&site.dir).output()?;
        }
        site.add_agents(SERVERS)?;
        Ok(site)
    }

    pub(crate) fn add_agents(&mut self, count: u8) -> io::Result<()> {
        for number in (0..u8::MAX).skip(self.agents.len()).take(count.into()) {
            self.agents.push(self.start_agent(number)?);
        }
        Ok(())
    }

    /// Kills a server, and starts it again.
    pub(crate) fn restart(&mut self, number: u8) -> io::Result<()> {
        drop(self.agents.remove(number.into()));
        self.agents.insert(number.into(), self.start_agent(number)?);
        Ok(())
    }

    /// Returns the TLS settings of a client agent.
    pub(crate) fn client_tls(&self) -> io::Result<AgentTls> {
        if !self.is_secure {
            return Ok(AgentTls::default());
        }
        let [ca_file, cert_file, key_file] = list_tls_files(self.dir.path(), "client").map(Some);
        let rpc = TlsFiles { ca_file, cert_file, key_file, ..TlsFiles::default() };
        let config = TlsConfig { rpc, verify_outgoing: true, ..TlsConfig::default() };
        let datacenter = Datacenter::new("dc1").map_err(io::Error::other)?;
        AgentTls::new(&config, ServerCertNames { datacenter, domain: "consul".to_owned() })
            .map_err(io::Error::other)
    }

    /// Returns the CPU time of all servers.
    pub(crate) fn server_cpu(&self) -> Duration {
        self.agents.iter().take(SERVERS.into()).map(|it| it.usage().cpu).sum()
    }

    /// Returns the memory of the largest server, and of the largest client agent.
    pub(crate) fn resident_mib(&self) -> [f64; 2] {
        <[_; 2]>::from(self.agents.split_at(SERVERS.into())).map(|all| {
            all.iter().map(PinnedProcess::resident_kib).max().unwrap_or(0) as f64 / 1024.0
        })
    }

    /// Returns a statistic from `/v1/agent/self`, such as `raft/term`.
    pub(crate) async fn statistic(&self, number: u8, path: &str) -> Option<String> {
        let report = self.get(number, "agent/self").await?;
        Some(report.get("Stats")?.pointer(&format!("/{path}"))?.as_str()?.to_owned())
    }

    pub(crate) async fn get(&self, number: u8, path: &str) -> Option<Value> {
        let request = self.http.get(format!("http://{}/v1/{path}", address(number, 8500)));
        let response = request.bearer_auth(TOKEN).send().await.ok()?.error_for_status().ok()?;
        serde_json::from_slice(&response.bytes().await.ok()?).ok()
    }

    /// Returns the light agent of each line in the servers' logs that has `message`.
    pub(crate) fn find_logged_agents(&self, message: &str) -> Vec<u16> {
        let logs: String = (0..SERVERS)
            .filter_map(|number| fs_err::read_to_string(self.log_path(number)).ok())
            .collect();
        let Ok(pattern) = Regex::new(&format!("{message}.*app-host-([0-9]+)")) else {
            return Vec::new();
        };
        pattern.captures_iter(&logs).filter_map(|it| it.get(1)?.as_str().parse().ok()).collect()
    }

    fn start_agent(&self, number: u8) -> io::Result<PinnedProcess> {
        let ip = address(number, 0).ip();
        let is_server = number < SERVERS;
        let role = if is_server { "server" } else { "client" };
        let seeds: Vec<_> = (0..SERVERS).map(|it| address(it, 8301)).collect();
        let mut settings = vec![json!({
            "node_name": format!("{role}-{number}"), "bind_addr": ip, "client_addr": ip,
            "data_dir": self.dir.path().join(number.to_string()), "retry_join": seeds,
            "server": is_server, "bootstrap_expect": if is_server { SERVERS } else { 0 },
        })];
        if self.is_secure {
            let [ca, cert, key] = list_tls_files(self.dir.path(), role);
            let tokens = json!({"initial_management": TOKEN, "default": TOKEN});
            settings.push(json!({
                "ca_file": ca, "cert_file": cert, "key_file": key, "verify_incoming": true,
                "verify_outgoing": true, "verify_server_hostname": true,
                "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens},
            }));
        }
        let mut arguments = vec!["agent".to_owned()];
        for (index, settings) in settings.iter().enumerate() {
            let path = self.dir.path().join(format!("{number}-{index}.json"));
            fs_err::write(&path, settings.to_string())?;
            arguments.push(format!("-config-file={}", path.display()));
        }
        let log = fs_err::File::options().append(true).create(true).open(self.log_path(number))?;
        PinnedProcess::start(&self.cores, &self.binary, &arguments, Stdio::from(log.into_file()))
    }

    fn log_path(&self, number: u8) -> PathBuf {
        self.dir.path().join(format!("{number}.log"))
    }
}

/// Returns the number of addresses that a real agent's DNS has for `service`.
pub(crate) async fn count_addresses(number: u8, service: &str) -> io::Result<u16> {
    let length = u8::try_from(service.len()).map_err(|_| io_error("the name is too long"))?;
    let header = [0, 33 + length, 0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, length];
    let query = [&header, service.as_bytes(), b"\x07service\x06consul\0\0\x01\0\x01"].concat();
    let mut stream = TcpStream::connect(address(number, 8600)).await?;
    stream.write_all(&query).await?;
    // The length, the ID, the flags and QDCOUNT precede ANCOUNT.
    stream.read_u64().await?;
    stream.read_u16().await
}

pub(crate) fn address(number: u8, port: u16) -> SocketAddr {
    (Ipv4Addr::new(127, 0, 0, 11 + number), port).into()
}

fn list_tls_files(dir: &Path, role: &str) -> [PathBuf; 3] {
    let own = format!("dc1-{role}-consul-0");
    ["consul-agent-ca.pem".to_owned(), format!("{own}.pem"), format!("{own}-key.pem")]
        .map(|name| dir.join(name))
}

pub(crate) const SERVERS: u8 = 3;

pub(crate) const TOKEN: &str = "5e0c2a8e-6f0b-4b53-9d53-2f1f6c1d7a01";
