"""Two datacenters, a client agent and resolvers, each on port 53 of its own address in a network namespace."""

import contextlib
import sys
import unittest
from pathlib import Path

import dns.exception
import dns.message
import dns.query

sys.path.append(str(Path(__file__).resolve().parents[2]))
from support import LICTOR, SERVER, NotReady, Place, address, isolation, until

# The names outside of the catalog, which the agents' recursor serves.
CLOUD_ZONE = """$ORIGIN cloud.test.
$TTL 30
@       SOA   ns hostmaster 1 3600 600 86400 30
@       NS    ns
ns      A     192.0.2.53
host    A     198.51.100.1
host    AAAA  2001:db8:1::1
cluster CNAME writer
writer  CNAME machine
machine A     198.51.100.2
"""


def main():
    assert isolation.isolate(), "the system allows no namespaces"
    isolation.run("ip link set lo up")
    # glibc would ask the machine's nscd, which is outside of the namespace.
    if Path("/var/run/nscd").is_dir():
        isolation.run("mount -t tmpfs none /var/run/nscd")
    unittest.main()


def until_or_deadline(is_true):
    """Waits like `until`, but leaves it to the caller to report a failure."""
    with contextlib.suppress(NotReady):
        until(is_true, "")


def query(ip, name, qtype):
    request = dns.message.make_query(name, qtype, use_edns=0)
    return dns.query.udp_with_fallback(request, ip, timeout=30)[0]


def is_listening(ip):
    # Over UDP, BIND limits this name to three responses a second, and gives none to a client that keeps polling faster.
    try:
        dns.query.tcp(dns.message.make_query("version.bind", "TXT", "CH"), ip, timeout=5)
    except (dns.exception.Timeout, EOFError, OSError):
        return False
    return True


class Topology(Place):
    def setUp(self):
        super().setUp()
        self.free_addresses = map(address, range(10, 250))

    def start_agents(self, *settings):
        """Starts `self.dc1` and `self.dc2`, which are servers, and `self.client`, a client agent of dc1."""
        self.recursor = next(self.free_addresses)
        common = [f'ports {{ dns = 53 }} recursors = ["{self.recursor}"]', *settings]
        dc2 = f'datacenter = "dc2" retry_join_wan = ["{address(1)}"] retry_interval_wan = "1s"'
        self.dc1 = self.agent(LICTOR, 1, SERVER.format(1), *common).start()
        self.dc2 = self.agent(LICTOR, 2, SERVER.format(1), dc2, *common).start()
        self.client = self.agent(LICTOR, 3, f'retry_join = ["{address(1)}"]', *common).start()
        zone = self.write("cloud.test.zone", CLOUD_ZONE)
        self.start_unbound(f'auth-zone: name: "cloud.test" zonefile: "{zone}" for-downstream: no', self.recursor)
        for agent in self.dc1, self.dc2, self.client:
            agent.ready()
        until(lambda: query(self.client.ip, "m2.node.dc2.consul", "A").answer, "the other datacenter")

    def start_bind(self, zones, options=""):
        ip = next(self.free_addresses)
        # BIND listens only on addresses that an interface has.
        isolation.run(f"ip address add {ip}/32 dev lo")
        conf = self.write(f"{ip}/named.conf", f"""
            options {{
                directory "{self.folder}/{ip}"; pid-file "named.pid"; session-keyfile none;
                listen-on {{ {ip}; }}; listen-on-v6 {{ none; }}; dnssec-validation no; tcp-clients 200;
                {options}
            }};
            controls {{ }};
            {zones}
        """)
        return self.start_resolver(ip, "named", "-g", "-n", "1", "-c", conf)

    def start_unbound(self, zones, ip=None):
        ip = ip or next(self.free_addresses)
        conf = self.write(f"{ip}/unbound.conf", f"""server:
            interface: {ip}
            directory: "{self.folder}/{ip}" chroot: "" username: "" pidfile: "" use-syslog: no
            do-not-query-localhost: no module-config: iterator local-zone: "test" nodefault
            # HAProxy opens a TCP connection for every four pending queries.
            incoming-num-tcp: 200
            {zones}
        """)
        return self.start_resolver(ip, "unbound", "-d", "-c", conf)

    def start_dnsmasq(self, lines):
        ip = next(self.free_addresses)
        # A user namespace has no other user or group to change to.
        options = [f"listen-address={ip}", "bind-interfaces", "no-resolv", "no-hosts", "pid-file=", "user=", "group="]
        conf = self.write(f"{ip}/dnsmasq.conf", "\n".join([*options, "log-facility=-", *lines, ""]))
        return self.start_resolver(ip, "dnsmasq", "--keep-in-foreground", "-C", conf)

    def start_resolver(self, ip, *command):
        process = self.spawn(self.dc1, *command)
        until(lambda: process.poll() is not None or is_listening(ip), command[0])
        self.assertIsNone(process.poll(), process.said())
        return ip


def bind_forward(suffix, ip):
    return f'zone "{suffix}" {{ type forward; forward only; forwarders {{ {ip}; }}; }};\n'


def bind_static_stub(suffix, ip):
    return f'zone "{suffix}" {{ type static-stub; server-addresses {{ {ip}; }}; }};\n'


def unbound_forward(suffix, ip):
    return f'forward-zone: name: "{suffix}" forward-addr: {ip}\n'


def unbound_stub(suffix, ip):
    return f'stub-zone: name: "{suffix}" stub-addr: {ip}\n'
