#!/usr/bin/env python3
"""Agents that are no servers, of lictor beside those of a real Consul: DNS, the way of a registration, memory.

    cargo build --release
    tests/bench/clients.py [--consul PATH] [--rounds 3] [--only dns,changes]

Three servers and two other agents run on loopback with ACLs, mutual TLS and encrypted gossip. Every round has a cluster of its own,
and the two programs take turns. The table shows medians. `cargo bench --bench dns` is the load generator.
"""

import argparse
import base64
import contextlib
import json
import os
import random
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "cluster"))
from cluster import compare  # noqa: E402: from this folder
from servers import Cluster, Server, wait_until  # noqa: E402: from the folder above

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from support import ACL, MASTER, at_rate, until  # noqa: E402

CLIENT_TOKEN = "22222222-2222-2222-2222-222222222222"
CLIENT_RULES = " ".join([*(f'{kind}_prefix "" {{ policy = "write" }}' for kind in ("service", "key", "session")),
                         *(f'{kind}_prefix "" {{ policy = "read" }}' for kind in ("node", "agent"))])


class Agents:
    """A cluster with two agents that are no servers."""

    def __init__(self, binary, folder):
        binary = os.path.abspath(binary)
        self.cluster = Cluster(binary, folder)
        self.clients = [Server(binary, name, "127.0.0.1", folder) for name in ("c1", "c2")]
        subprocess.run([binary, "tls", "ca", "create"], cwd=folder, check=True, capture_output=True)
        gossip_key = base64.b64encode(os.urandom(32)).decode()
        for role, agents, token in [("server", self.cluster.servers, MASTER), ("client", self.clients, CLIENT_TOKEN)]:
            subprocess.run([binary, "tls", "cert", "create", f"-{role}"], cwd=folder, check=True, capture_output=True)
            settings = f"""ca_file = "{folder}/consul-agent-ca.pem" cert_file = "{folder}/dc1-{role}-consul-0.pem"
                key_file = "{folder}/dc1-{role}-consul-0-key.pem" encrypt = "{gossip_key}"
                verify_incoming = true verify_outgoing = true verify_server_hostname = true
                disable_update_check = true acl {{ tokens {{ default = "{token}" }} }}"""
            for agent in agents:
                agent.extra_flags = ["-hcl", ACL, "-hcl", settings]
        self.clients[0].extra_flags += ["-hcl", 'telemetry { prometheus_retention_time = "1h" }']

    def __enter__(self):
        try:
            self.cluster.form()
            self.cluster.wait_until_whole()
            leader = self.cluster.wait_for_leader()
            for kind, body in [("policy", {"Name": "client", "Rules": CLIENT_RULES}),
                               ("token", {"SecretID": CLIENT_TOKEN, "Policies": [{"Name": "client"}]})]:
                # Consul rejects these requests until it has left its legacy ACL mode.
                until(lambda: leader.request("PUT", f"/v1/acl/{kind}", json.dumps(body))[0] == 200, f"the {kind}")
            for client in self.clients:
                self.start(client)
        except BaseException:
            self.__exit__()
            raise
        return self

    def start(self, client: Server) -> None:
        client.start(0, [f"{server.address}:{server.serf}" for server in self.cluster.servers])
        until(lambda: client.json(f"/v1/catalog/node/{client.name}?consistent"), f"the node of {client.name}")

    def select_server(self, client: Server, is_leader: bool) -> None:
        """Restarts a client agent, which picks a random server, until it uses the leader or a follower."""
        def attempt() -> bool:
            if is_using_leader(client) == is_leader:
                return True
            client.kill()
            self.start(client)
            return False

        until(attempt, f"the right server for {client.name}")

    def __exit__(self, *_):
        for client in self.clients:
            client.kill()
        self.cluster.__exit__()


def is_using_leader(client: Server) -> bool:
    """Only the leader always reports that its last contact with the leader was 0 ms ago."""
    for _ in range(5):
        with contextlib.closing(client.connect(timeout=10)) as connection:
            connection.request("GET", "/v1/catalog/nodes?stale")
            if connection.getresponse().getheader("X-Consul-LastContact") != "0":
                return False
        time.sleep(0.007)
    return True


def register(connection, name, number, address):
    body = {"ID": f"{name}-{number}", "Name": name, "Address": address, "Port": 80}
    connection.request("PUT", "/v1/agent/service/register", json.dumps(body))
    answer = connection.getresponse()
    answer.read()
    assert answer.status == 200, answer.status


def ask(agent, name):
    """The last address that an agent's DNS gives for a service, if it gives one."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in f"{name}.service.consul".split("."))
    query = struct.pack(">6H", os.getpid() & 0xFFFF, 0, 1, 0, 0, 0) + labels + b"\0\0\1\0\1"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.settimeout(5)
        udp.connect((agent.address, agent.dns))
        udp.send(query)
        answer = udp.recv(4096)
    return socket.inet_ntoa(answer[-4:]) if struct.unpack(">H", answer[6:8])[0] else None


def cpu_seconds(process):
    """The CPU time that all threads of a process took."""
    # This is the clock ID of clock_getcpuclockid(3). Unlike /proc/PID/task, it includes threads that have exited.
    return time.clock_gettime(~process.pid << 3 | 2)


def dns(agents, options):
    """Answers about a service that was asked about before, for each second of CPU time that the agent takes."""
    first, second = agents.clients
    with contextlib.closing(first.connect(timeout=10)) as connection:
        for number in range(3):
            register(connection, "web", number, f"10.0.0.{number + 1}")
    rows = {}
    for agent, title in [(second, "a client"), (agents.cluster.servers[0], "a server")]:
        wait_until(lambda agent=agent: ask(agent, "web"), 10, "an answer")
        before = cpu_seconds(agent.process)
        command = [options.generator, "--servers", f"{agent.address}:{agent.dns}", "--seconds", str(options.seconds)]
        answers = int(subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout)
        rows[f"DNS answers at {title} (per CPU second)"] = answers / (cpu_seconds(agent.process) - before)
    return rows


def changes(agents, options):
    """Times from the start of a registration at one client until the DNS of the other shows it.

    DNS reads are stale reads at the client agent's server. A follower of Consul learns of a commit only with the next
    entry, or after Raft's CommitTimeout of 50 to 100 ms. The leader, a follower of an idle cluster and a follower of a
    busy cluster are therefore measured separately."""
    first, second = agents.clients
    leader, rows = agents.cluster.wait_for_leader(), {}
    agents.select_server(first, is_leader=True)
    cases = [("the leader", True, False), ("an idle follower", False, False), ("a busy follower", False, True)]
    for case, (server, is_leader, is_busy) in enumerate(cases):
        agents.select_server(second, is_leader)
        writes = at_rate(100, lambda _: leader.takes_write()) if is_busy else contextlib.nullcontext()
        with writes, contextlib.closing(first.connect(timeout=10)) as connection:
            for title, name_of in [("new", lambda number: f"new-{case}-{number}"), ("cached", lambda _: "known")]:
                times = []
                for number in range(options.changes):
                    name, address = name_of(number), f"10.{case}.{number // 250}.{number % 250 + 1}"
                    # The agent may cache this answer, even a negative one, and then has to invalidate it.
                    ask(second, name)
                    # A random pause prevents the registrations from synchronizing with a periodic message.
                    time.sleep(random.uniform(0, 0.01))
                    begun = time.perf_counter()
                    register(connection, name, 0, address)
                    wait_until(lambda: ask(second, name) == address, 60, f"{name} in DNS", pause=0.0002)
                    times.append((time.perf_counter() - begun) * 1000)
                rows[f"propagation of a {title} service through {server} (ms)"] = statistics.median(times)
        assert is_using_leader(second) == is_leader, "the client agent has changed its server"
    return rows


def memory(agents, options):
    time.sleep(options.rest)
    return {"idle memory of a client (MiB)": agents.clients[1].rss_mib()}


PARTS = {"memory": memory, "dns": dns, "changes": changes}


def measure(binary, parts, options):
    with tempfile.TemporaryDirectory(prefix="clients-") as folder, Agents(binary, folder) as agents:
        return {title: value for part in parts for title, value in PARTS[part](agents, options).items()}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--changes", type=int, default=21, help="registrations of each kind")
    compare(parser, PARTS, measure, ("dns", "dns"), is_shared=True)


if __name__ == "__main__":
    main()
