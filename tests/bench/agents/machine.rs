//! Derives the name, the address and the services of a light agent's machine from its number.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde_json::{Value, json};
use tokio::net::{TcpSocket, TcpStream};

use crate::site::SERVERS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Machine(pub(crate) u16);

impl Machine {
    pub(crate) fn at(address: SocketAddr) -> Option<Self> {
        let IpAddr::V4(ip) = address.ip() else { return None };
        let [127, 1, high, low] = ip.octets() else { return None };
        Some(Self(u16::from_be_bytes([high, low])))
    }

    pub(crate) fn ip(self) -> Ipv4Addr {
        let [high, low] = self.0.to_be_bytes();
        Ipv4Addr::new(127, 1, high, low)
    }

    pub(crate) fn name(self) -> String {
        format!("app-host-{:06}", self.0)
    }

    pub(crate) fn id(self) -> String {
        let mut rng = fastrand::Rng::with_seed(self.0.into());
        [8, 4, 4, 4, 12]
            .map(|digits| (0..digits).map(|_| rng.digit(16)).collect::<String>())
            .join("-")
    }

    /// Returns the number of the server that this machine uses after so many failovers.
    pub(crate) fn server(self, failovers: usize) -> u8 {
        u8::try_from((usize::from(self.0) + failovers) % usize::from(SERVERS)).unwrap_or_default()
    }

    /// Two fifths of the machines run the service that every agent subscribes to.
    pub(crate) fn runs_web(self) -> bool {
        self.0 % 5 < 2
    }

    /// A third of the machines are in the zone that loses power.
    pub(crate) fn is_in_lost_zone(self) -> bool {
        (self.0 / 5) % 3 == 1
    }

    /// Each service other than `web` has about 50 instances, on machines throughout the site.
    pub(crate) fn service(self, slot: u16, machines: u16) -> String {
        if slot == 0 && self.runs_web() {
            return WEB.to_owned();
        }
        let mut rng = fastrand::Rng::with_seed(u64::from(self.0) << 16 | u64::from(slot));
        format!("app-{slot}-{}", rng.u16(..machines.div_ceil(50)))
    }

    pub(crate) fn registration(self, service: &str, version: usize) -> Value {
        let ip = self.ip();
        json!({
            "op": "register", "node": self.name(),
            "machine": {
                "id": self.id(), "address": ip, "meta": {"consul-network-segment": ""},
                "tagged_addresses": {"lan": ip, "lan_ipv4": ip, "wan": ip, "wan_ipv4": ip},
            },
            "service": {"id": service, "name": service, "port": 8080, "tags": [format!("v{version}"), "http"]},
            "checks": [passing_check(service, "")],
        })
    }

    /// Connects from the machine's own address, because servers limit the connections per address.
    pub(crate) async fn connect(self, to: SocketAddr) -> io::Result<TcpStream> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((self.ip(), 0).into())?;
        socket.set_nodelay(true)?;
        socket.connect(to).await
    }
}

pub(crate) fn passing_check(service: &str, output: &str) -> Value {
    json!({
        "id": format!("service:{service}"), "name": format!("Service '{service}' check"),
        "service_id": service, "status": "passing", "output": output,
    })
}

pub(crate) const WEB: &str = "web";
