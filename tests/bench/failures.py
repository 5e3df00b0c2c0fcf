#!/usr/bin/env python3
"""Measures both figures of the failure detector: false failures, and the time until a real one reaches DNS.

    cargo build --release
    tests/bench/failures.py [--consul PATH] [--rounds 3] [--seconds 60]

Three servers and 20 client agents run in network namespaces, each client with an instance of `web`. The clusters of
lictor and Consul run at the same time, and the table has the medians. Needs iproute2 and nftables.
"""

import argparse
import contextlib
import re
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "cluster"))

from agents import ask, start
from isolation import Network, isolate
from report import show
from servers import LICTOR, Cluster, Server, wait_until

SERVERS, CLIENTS = 3, 20
SETTLE_SECONDS = 5


def set_firewall(agent, rule=""):
    """Replaces the rule for the packets that an agent's machine receives."""
    rules = f"flush ruleset\ntable ip f {{\nchain c {{\ntype filter hook input priority 0;\n{rule}\n}}\n}}\n"
    subprocess.run([*agent.inside, "nft", "-f", "-"], input=rules, text=True, check=True)


class Site:
    def __init__(self, cluster, clients):
        self.cluster, self.clients = cluster, clients

    def wait_for_answer(self, agents):
        expected = (0, {agent.address for agent in agents})
        server = self.cluster.servers[0]
        return wait_until(lambda: ask(server, "web.service.consul") == expected, 180, "the right answer", pause=0.05)

    def repair(self):
        for agent in self.clients:
            set_firewall(agent)
            if not agent.is_running:
                start(self.cluster, agent)
        self.wait_for_answer(self.clients)
        time.sleep(SETTLE_SECONDS)

    def count_failures(self):
        logs = "".join(Path(server.log).read_text() for server in self.cluster.servers)
        return len(re.findall("marking health critical", logs))

    def reject_one(self, seconds):
        """Returns the failures per minute while the other client agents reject the last one."""
        before = self.count_failures()
        for agent in self.clients[:-1]:
            set_firewall(agent, f"ip saddr {self.clients[-1].address} reject")
        time.sleep(seconds)
        return (self.count_failures() - before) * 60 / seconds

    def kill_agent(self):
        self.clients[0].kill()
        return self.wait_for_answer(self.clients[1:])

    def power_off(self, count):
        """The processes are only stopped at first, because their exit would close their connections."""
        lost, started = self.clients[:count], time.monotonic()
        for agent in lost:
            agent.pause()
        for agent in lost:
            set_firewall(agent, "drop")
        self.wait_for_answer(self.clients[count:])
        seconds = time.monotonic() - started
        for agent in lost:
            agent.kill()
        return seconds


def measure(binary, hosts, options):
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        cluster = stack.enter_context(Cluster(binary, directory, SERVERS, *zip(*hosts[:SERVERS], strict=True)))
        clients = [Server(binary, f"c{n}", ip, directory, inside) for n, (ip, inside) in enumerate(hosts[SERVERS:])]
        for agent in [*cluster.servers, *clients]:
            agent.extra_flags = ["-hcl=disable_update_check=true"]
        for agent in clients:
            agent.extra_flags.append('-hcl=service { name = "web" }')
            stack.callback(agent.kill)
        cluster.form()
        site, results = Site(cluster, clients), []
        events = {
            "seconds until a dead machine leaves DNS": lambda: site.power_off(1),
            "seconds until a killed agent leaves DNS": site.kill_agent,
            "seconds until 10 dead machines have left DNS": lambda: site.power_off(10),
            "false failures per minute": lambda: site.reject_one(options.seconds),
        }
        for name, event in events.items():
            for _ in range(options.rounds):
                site.repair()
                results.append({name: event()})
        return results


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--lictor", metavar="PATH", default=LICTOR)
    parser.add_argument("--consul", metavar="PATH")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=60, help="how long the firewalls reject one agent")
    options = parser.parse_args()
    if not isolate():
        sys.exit("this user may not create network namespaces")
    binaries = {"lictor": options.lictor} | ({"Consul": options.consul} if options.consul else {})
    network = Network(len(binaries) * (SERVERS + CLIENTS))
    hosts = list(zip(network.addresses, network.inside, strict=True))
    with ThreadPoolExecutor() as pool:
        runs = [pool.submit(measure, it, hosts[n::len(binaries)], options) for n, it in enumerate(binaries.values())]
    show({name: run.result() for name, run in zip(binaries, runs, strict=True)}, has_ratios=False)


if __name__ == "__main__":
    main()
