#!/usr/bin/env python3
"""Upgrades all agents but one server and rolls them back, while clients write, read and query DNS. A complete
upgrade then checks that a failover hold of the old version stays in effect.

    cargo build
    tests/cluster/upgrade.py --old "$(tests/cluster/build-old COMMIT)" --lictor target/debug/lictor

The exit code is 1 if an acknowledged write is lost, the history is not linearizable (see history.py), an agent denies
a running service, the replicas differ, or the cluster does not recover. The logs are kept in that case.
"""

import argparse
import contextlib
import filecmp
import http.client
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from agents import Watch, ask
from clients import Clients, find_all
from history import check
from servers import LICTOR, Cluster, NotReady, Server, wait_until

PATIENCE = int(os.environ.get("PATIENCE", 120))
MANAGEMENT = "aaaaaaaa-1111-4111-8111-111111111111"
# Acknowledged writes that each step waits for.
WRITES_MIN = 50
REPLICATED = ["kv/?recurse&", "session/list?", "query?", "acl/tokens?", "health/service/web?",
              "catalog/service/external?"]


class PausableClients(Clients):
    """Clients that can be paused, so that the replicas can be compared."""

    def __init__(self, *arguments):
        self.is_active = threading.Event()
        self.is_active.set()
        super().__init__(*arguments)

    def record(self, *operation):
        super().record(*operation)
        if threading.current_thread() in self.threads:
            self.is_active.wait()

    def stop(self):
        self.is_active.set()
        super().stop()

    def count_writes(self):
        writes = (each for each in self.history if each.name in ("set", "cas", "put", "delete"))
        return sum(each.result not in ("unknown", "refused") for each in writes)


class Rollout:
    """A running cluster under load, whose agents change their binary."""

    def __init__(self, cluster, client_agents, seed, cleanup):
        self.cluster, self.client_agents = cluster, client_agents
        self.agents = cluster.servers + client_agents
        self.locks = []
        for agent in self.agents:
            cleanup.callback(agent.kill)
            self.start(agent)
        cluster.wait_until_whole(PATIENCE)
        for agent in self.agents:
            must(agent, "PUT", "agent/service/register", {"Name": "web", "Port": 80})
        self.wait_for_dns()
        self.watches = [Watch(agent, "web.service.consul") for agent in self.agents]
        for watch in self.watches:
            cleanup.callback(watch.stop)
        self.clients = PausableClients(self.agents, 6, seed)
        cleanup.callback(self.clients.stop)

    def start(self, agent):
        expect = 0 if agent in self.client_agents else len(self.cluster.servers)
        agent.start(expect, [f"{server.address}:{server.serf}" for server in self.cluster.servers])

    def change_servers(self, servers, binary, version):
        """Each server leads before and after its change, so that both versions replicate to each other."""
        for server in servers:
            self.make_leader(server)
            self.verify(server, f"{server.name} leads before it changes to {version}")
            self.replace(server, binary)
            self.make_leader(server)
            self.verify(server, f"{server.name} is {version} and leads")

    def change_client_agents(self, binary, version):
        for agent in self.client_agents:
            self.replace(agent, binary)
            self.verify(agent, f"{agent.name} is {version}")

    def upgrade_with_hold(self, binary):
        """A replaced primary stays out of DNS until it is released."""
        first = self.cluster.servers[0]
        for number, status in [(1, "passing"), (2, "passing"), (1, "critical"), (1, "passing")]:
            must(first, "PUT", "catalog/register", {
                "Node": f"db{number}", "Address": f"192.0.2.{number}",
                "Service": {"Service": "pg", "Priority": number, "Failback": False},
                "Check": {"Name": "ready", "ServiceID": "pg", "Status": status},
            })
        for agent in self.agents:
            self.replace(agent, binary)
            self.wait_for_addresses("pg", {"192.0.2.2"})
        self.verify(first, "all agents are new again")
        self.wait_for_addresses("pg", {"192.0.2.2"})
        release = ["failover", "release", f"-http-addr={first.address}:{first.http}", "-node=db1", "-service=pg"]
        subprocess.run([binary, *release], check=True)
        self.wait_for_addresses("pg", {"192.0.2.1"})

    def verify_plans(self, binary, directory):
        """Each server knows which instances come from files, although it has ignored that before its upgrade."""
        empty = tempfile.mkdtemp(dir=directory)
        nodes = [f"{agent.name}={empty}" for agent in self.agents]
        for server in self.cluster.servers:
            command = [binary, "plan", "-stale", f"-http-addr={server.address}:{server.http}", *nodes]
            until(lambda it=command: b"would not change" in subprocess.run(it, capture_output=True).stdout,
                  f"a plan at {server.name}")

    def replace(self, agent, binary):
        agent.shut_down(PATIENCE)
        if agent.process.returncode != 0:
            raise NotReady(f"{agent.name} exited with {agent.process.returncode} after SIGTERM")
        self.clients.record(self.clients.now(), "-", agent.name, "start", "-", "-", "-")
        agent.binary = binary
        self.start(agent)
        until(agent.takes_write, f"a write through {agent.name}")
        self.cluster.wait_until_whole(PATIENCE)
        until(lambda: (agent.json("/v1/operator/autopilot/health") or {}).get("Healthy"), "healthy servers")

    def make_leader(self, server):
        peers = must(server, "GET", "operator/raft/configuration")["Servers"]
        (identifier,) = (peer["ID"] for peer in peers if peer["Node"] == server.name)

        def leads():
            if self.cluster.leader() is server:
                return True
            with contextlib.suppress(OSError, http.client.HTTPException):
                server.request("POST", f"/v1/operator/raft/transfer-leader?id={identifier}&token={MANAGEMENT}")
            return False

        wait_until(leads, PATIENCE, f"{server.name} as the leader", pause=1)

    def verify(self, agent, step):
        """Waits for progress under load, then pauses the writers and compares the replicas."""
        expected = self.clients.count_writes() + WRITES_MIN
        self.write_each_table(agent)
        until(lambda: self.clients.count_writes() >= expected, f"{step}: {WRITES_MIN} writes")
        self.wait_for_dns()
        self.clients.is_active.clear()
        for path in REPLICATED:
            until(lambda path=path: self.replicas_agree(path), f"{step}: the same {path} on all servers")
        self.clients.is_active.set()
        for key, session in self.locks:
            if must(agent, "GET", f"kv/{key}?consistent")[0].get("Session") != session:
                raise NotReady(f"{step}: the lock {key} is lost")
        print(f"{self.clients.now():8.2f}  {step}", flush=True)

    def write_each_table(self, agent):
        """The clients write only keys; this covers the other commands of the log."""
        name = f"step{len(self.locks)}"
        node = {"Node": name, "Address": "192.0.2.1", "Service": {"Service": "external"}}
        must(agent, "PUT", "catalog/register", node)
        must(agent, "POST", "query", {"Name": name, "Service": {"Service": name}})
        must(agent, "PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": name}]})
        session = must(agent, "PUT", "session/create", {"Node": name, "NodeChecks": []})["ID"]
        must(agent, "PUT", f"kv/locks/{name}?acquire={session}")
        self.locks.append((f"locks/{name}", session))

    def replicas_agree(self, path):
        first, *others = (server.json(f"/v1/{path}stale&token={MANAGEMENT}") for server in self.cluster.servers)
        return bool(first) and all(other == first for other in others)

    def wait_for_dns(self):
        self.wait_for_addresses("web", {agent.address for agent in self.agents})

    def wait_for_addresses(self, service, addresses):
        name = f"{service}.service.consul"
        for agent in self.agents:
            until(lambda agent=agent: ask(agent, name) == (0, addresses), f"{addresses} for {name} at {agent.name}")

    def finish(self):
        """Stops the clients, and returns everything that went wrong."""
        self.clients.stop()
        until(lambda: self.replicas_agree(REPLICATED[0]), "the same keys on all servers")
        for server in self.cluster.servers:
            find_all(self.clients, server, "stale")
        # A client agent may send successive stale reads to different servers, so they need not be monotonic.
        relays = {agent.name for agent in self.client_agents}
        history = [each for each in self.clients.history if each.name != "stale" or each.server not in relays]
        print(f"{len(history)} operations, {self.clients.count_writes()} acknowledged writes")
        return check(history) + [denial for watch in self.watches for denial in watch.wrong]


def until(is_true, what):
    wait_until(is_true, PATIENCE, what, pause=0.1)


def must(agent, method, path, body=None):
    """Repeats a request until it succeeds, and returns the decoded response."""
    target = f"/v1/{path}{'&' if '?' in path else '?'}token={MANAGEMENT}"
    response = (0, b"")

    def succeeds():
        nonlocal response
        with contextlib.suppress(OSError, http.client.HTTPException):
            response = agent.request(method, target, body and json.dumps(body))
        return response[0] == 200

    try:
        until(succeeds, f"{method} {path} at {agent.name}")
    except NotReady as error:
        raise NotReady(f"{error}: {response}") from None
    return json.loads(response[1] or "null")


def configure(agents, old, directory):
    """Gives all agents the default ports, TLS, a gossip key and ACLs."""
    def run(*words):
        return subprocess.run([old, *words], cwd=directory, check=True, capture_output=True, text=True).stdout

    run("tls", "ca", "create")
    run("tls", "cert", "create", "-server")
    settings = {
        "ca_file": f"{directory}/consul-agent-ca.pem",
        "cert_file": f"{directory}/dc1-server-consul-0.pem",
        "key_file": f"{directory}/dc1-server-consul-0-key.pem",
        "verify_incoming": True,
        "verify_server_hostname": True,
        "encrypt": run("keygen").strip(),
        "leave_on_terminate": False,
        "acl": {"enabled": True, "default_policy": "allow", "tokens": {"initial_management": MANAGEMENT}},
    }
    Path(directory, "agent.json").write_text(json.dumps(settings))
    for agent in agents:
        agent.extra_flags = [f"-config-file={directory}/agent.json"]
        # An outgoing connection could take an ephemeral port while its agent restarts.
        agent.http, agent.dns, agent.rpc, agent.serf = 8500, 8600, 8300, 8301


def upgrade_and_roll_back(old, new, seed, directory):
    # Each process has a loopback network of its own.
    addresses = [f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}.{number}" for number in range(1, 6)]
    cluster = Cluster(old, directory, 3, addresses[:3])
    client_agents = [Server(old, f"c{number}", address, directory) for number, address in enumerate(addresses[3:], 1)]
    configure(cluster.servers + client_agents, old, directory)
    with contextlib.ExitStack() as cleanup:
        rollout = Rollout(cluster, client_agents, seed, cleanup)
        # A rollback is possible only until the last server is upgraded.
        servers = cluster.servers[:-1]
        rollout.change_servers(servers, new, "new")
        rollout.change_client_agents(new, "new")
        # The servers go first again, so that new client agents also meet old servers.
        rollout.change_servers(servers, old, "old")
        rollout.change_client_agents(old, "old")
        rollout.upgrade_with_hold(new)
        rollout.verify_plans(new, directory)
        return rollout.finish()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--old", metavar="PATH", default=os.environ.get("LICTOR_OLD"), help="default: $LICTOR_OLD")
    parser.add_argument("--lictor", metavar="PATH", default=LICTOR)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    options = parser.parse_args()
    if not options.old:
        parser.error("--old or LICTOR_OLD is required; tests/cluster/build-old builds that binary")
    old, new = os.path.abspath(options.old), os.path.abspath(options.lictor)
    for binary in (old, new):
        if not os.path.isfile(binary):
            parser.error(f"{binary} does not exist")
    if filecmp.cmp(old, new):
        parser.error("the old and the new binary are identical")
    directory = tempfile.mkdtemp(prefix="upgrade-")
    print(f"seed {options.seed}, files in {directory}", flush=True)
    try:
        problems = upgrade_and_roll_back(old, new, options.seed, directory)
    except NotReady as error:
        problems = [str(error)]
    print("\n".join(problems[:20]) or "no write was lost, and the replicas agree")
    if problems:
        sys.exit(1)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
