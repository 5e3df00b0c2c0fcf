#!/usr/bin/env python3
"""Kills and cuts off the agents of machines, and their servers, while the DNS of every agent is asked all the time.

    cargo build --release
    tests/cluster/agents.py [--lictor PATH] [--rounds 5] [--seed 17]

Each agent has a network of its own and an instance of `web`. No agent may ever say that there is no `web`; one that is
killed has to leave all answers within 5 s, one whose network is cut within 6 s, one that is only slow stays; without
servers the answers go on; and soon after a fault is over, all agents say the same. The exit code is 1 if that is not so.
Needs Linux's namespaces.
"""

import argparse
import os
import shutil
import socket
import struct
import sys
import tempfile
import threading
import time
from random import Random

from isolation import Network, isolate
from servers import LICTOR, Cluster, NotReady, Server, wait_until

KILLED_MAX, CUT_MAX, AGREE_MAX = 5, 6, 5  # Seconds.
# For this many seconds after an outage, a client agent ignores new node failures (src/manual/dns-names.md).
OUTAGE_GRACE = 10


def ask(agent, name, timeout=2):
    """The rcode and the addresses of an answer, or nothing where none comes."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    query = struct.pack(">6H", 7, 0, 1, 0, 0, 1) + labels + b"\0" + struct.pack(">2H", 1, 1)
    # Clients without EDNS get three addresses at most.
    edns = b"\0" + struct.pack(">2HIH", 41, 4096, 0, 0)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(timeout)
        try:
            client.sendto(query + edns, (agent.address, agent.dns))
            reply = client.recv(4096)
        except OSError:
            return None
    flags, answers = struct.unpack(">2x2H2x", reply[:8])[0], struct.unpack(">6x1H", reply[:8])[0]
    addresses, at = set(), len(query)
    for _ in range(answers):
        # The owner is a pointer to the question.
        kind, length = struct.unpack(">2xH6xH", reply[at:at + 12])
        if kind == 1:
            addresses.add(socket.inet_ntoa(reply[at + 12:at + 16]))
        at += 12 + length
    return flags & 15, addresses


class Watch:
    """Asks one agent again and again, and remembers when it last told each address."""

    def __init__(self, agent, name):
        self.agent, self.name, self.told, self.wrong = agent, name, {}, []
        self.is_over = False
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self):
        while not self.is_over:
            if self.agent.is_running and not self.agent.is_paused:
                answer = ask(self.agent, self.name)
                now = time.monotonic()
                if answer and (answer[0] == 3 or answer == (0, set())):
                    self.wrong.append(f"{self.agent.name} denies {self.name}")
                for address in answer[1] if answer else ():
                    self.told[address] = now
            time.sleep(0.02)

    def stop(self):
        self.is_over = True
        self.thread.join()


class Trial:
    """Agents, what happens to them, and what they say of each other."""

    def __init__(self, cluster, agents, network, random):
        self.cluster, self.agents, self.network, self.random = cluster, agents, network, random
        self.watches = [Watch(agent, "web.service.consul") for agent in agents]
        self.begun = time.monotonic()

    def say(self, text):
        print(f"{time.monotonic() - self.begun:8.2f}  {text}", flush=True)

    def wait_until_all_agree(self):
        """Every agent that runs tells all instances whose agents run."""
        expected = (0, {agent.address for agent in self.agents if agent.is_running})
        agree = lambda: all(ask(agent, "web.service.consul") == expected for agent in self.agents if agent.is_running)
        took = wait_until(agree, 30, "all agents say the same")
        self.say(f"all agents say the same after {took:.2f} s")
        return took

    def gone_after(self, victim, since, limit, what):
        """How long the others told an instance that is gone."""
        time.sleep(limit + 1)
        others = [watch for watch in self.watches if watch.agent is not victim]
        took = max(watch.told.get(victim.address, since) for watch in others) - since
        self.say(f"{victim.name} {what}: out of all answers after {took:.2f} s")
        if took > limit:
            raise NotReady(f"{victim.name} was {what} and told for {took:.2f} s")

    def kill(self):
        victim = self.random.choice(self.agents)
        since = time.monotonic()
        victim.kill()
        self.gone_after(victim, since, KILLED_MAX, "killed")
        start(self.cluster, victim)

    def cut(self):
        victim = self.random.choice(self.agents)
        others = [other.address for other in [*self.cluster.servers, *self.agents] if other is not victim]
        since = time.monotonic()
        for other in others:
            self.network.cut(victim.address, other)
            self.network.cut(other, victim.address)
        self.gone_after(victim, since, CUT_MAX, "cut off")
        self.network.heal()

    def slow(self):
        victim = self.random.choice(self.agents)
        victim.pause()
        time.sleep(1.5)
        victim.resume()
        self.say(f"{victim.name} was paused for 1.5 s")
        time.sleep(1)

    def without_servers(self):
        for server in self.cluster.servers:
            server.kill()
        time.sleep(6)
        for agent in self.agents:
            answer = ask(agent, "web.service.consul")
            if not answer or answer[0] or not answer[1]:
                raise NotReady(f"{agent.name} says nothing without servers: {answer}")
        self.say("answers go on without servers")
        for server in self.cluster.servers:
            self.cluster.start(server)
        self.cluster.wait_until_whole()


def start(cluster, agent):
    agent.start(0, [f"{server.address}:{server.serf}" for server in cluster.servers])


def torment(options, cluster, agents, network):
    cluster.form()
    for agent in agents:
        start(cluster, agent)
    for agent in agents:
        body = '{"Name": "web", "Port": 80}'
        wait_until(lambda: agent.json("/v1/agent/self") is not None, 30, f"{agent.name} starts")
        assert agent.request("PUT", "/v1/agent/service/register", body)[0] == 200
    wait_until(lambda: all(ask(agent, "web.service.consul") for agent in agents), 30, "every agent answers")
    trial = Trial(cluster, agents, network, Random(options.seed))
    try:
        trial.wait_until_all_agree()
        for _ in range(options.rounds):
            for fault in (trial.kill, trial.cut, trial.slow, trial.without_servers):
                fault()
                if trial.wait_until_all_agree() > AGREE_MAX:
                    raise NotReady(f"after {fault.__name__}, agents differ for more than {AGREE_MAX} s")
            time.sleep(OUTAGE_GRACE)
    finally:
        for watch in trial.watches:
            watch.stop()
    return [wrong for watch in trial.watches for wrong in watch.wrong]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--lictor", metavar="PATH", default=LICTOR)
    parser.add_argument("--servers", type=int, default=3)
    parser.add_argument("--agents", type=int, default=4)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    options = parser.parse_args()
    if not isolate():
        sys.exit("namespaces are not allowed here")
    folder = tempfile.mkdtemp(prefix="agents-")
    network = Network(options.servers + options.agents)
    places = list(zip(network.addresses, network.inside, strict=True))
    print(f"seed {options.seed}, files in {folder}", flush=True)
    addresses, inside = network.addresses[:options.servers], network.inside[:options.servers]
    with Cluster(options.lictor, folder, options.servers, addresses, inside) as cluster:
        agents = [Server(options.lictor, f"a{number}", address, folder, within)
                  for number, (address, within) in enumerate(places[options.servers:], 1)]
        try:
            wrong = torment(options, cluster, agents, network)
        except NotReady as fault:
            wrong = [str(fault)]
        finally:
            for agent in agents:
                agent.kill()
    print("\n".join(wrong[:20]) or "no agent was ever wrong")
    if wrong:
        sys.exit(1)
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
