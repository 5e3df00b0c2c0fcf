#!/usr/bin/python3
"""Measures how quickly DNS follows the containers of a real engine, and what the agent costs at rest.

    cargo build --release
    sudo tests/bench/containers.py [--engine podman] [--containers 200] [--rounds 10] [--rest 60] [--drain 2]

It needs dnspython and the engines that .ci/run unpacks. Delays start at the timestamp of the engine's event.
"""

import argparse
import collections
import contextlib
import http.client
import itertools
import json
import os
import random
import statistics
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import dns.message
import dns.query
from report import show

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "containers"))
import engines  # noqa: E402, I001
from support import Agent, found, wait_until  # noqa: E402

# Concurrent requests to the engine while it starts or stops many containers.
WORKERS = 32
TIMEOUT_S = 900


class Bench:
    def __init__(self, engine, agent):
        self.engine, self.agent, self.rows = engine, agent, {}
        # Podman picks a random port when it creates a container, and another socket may take it before the start.
        self.host_ports = itertools.count(20000)
        # The time of each event, by action and container ID.
        self.events = collections.defaultdict(dict)
        threading.Thread(target=self.record_events, daemon=True).start()

    def record_events(self):
        # `since` also returns the events from before this request was accepted.
        path = f"/events?since={int(time.time()) - 1}"
        with contextlib.suppress(http.client.HTTPException), self.engine.request("GET", path, timeout=None) as stream:
            for event in map(json.loads, stream):
                self.events[event["Action"]][event["Actor"]["ID"]] = event["timeNano"] / 1e9

    def last_event_time(self, action, containers):
        times = self.events[action]
        wait_until(lambda: all(container in times for container in containers), TIMEOUT_S, f"the {action} events")
        return max(times[container] for container in containers)

    def create(self, service, drain_s=0, **labels):
        """Creates a web server that keeps serving for `drain_s` seconds after SIGTERM."""
        binding = {"HostPort": str(next(self.host_ports))}
        return self.engine.api("POST", "/containers/create", {
            "Image": engines.IMAGE,
            "Cmd": ["sh", "-c", f"trap 'sleep {drain_s}; exit' TERM; {engines.HTTPD} & wait"],
            "Labels": {"SERVICE_NAME": service, **labels},
            "ExposedPorts": {"80/tcp": {}},
            "HostConfig": {"PortBindings": {"80/tcp": [binding]}, "CgroupParent": f"/{self.engine.cgroup}"},
        })["Id"]

    def start(self, container):
        self.engine.api("POST", f"/containers/{container}/start", timeout=TIMEOUT_S)

    def stop(self, container):
        self.engine.api("POST", f"/containers/{container}/stop?t=60", timeout=TIMEOUT_S)

    def resolve(self, service):
        query = dns.message.make_query(f"{service}.service.consul", "SRV")
        response = dns.query.tcp(query, self.agent.ip, port=8600, timeout=10)
        return [record.port for records in response.answer for record in records]

    def delay_s(self, action, containers, is_correct, pause_s):
        """Starts or stops the containers, and returns the time from the last event until `is_correct` held."""
        change, event = {"start": (self.start, "start"), "stop": (self.stop, "die")}[action]
        with ThreadPoolExecutor(WORKERS) as pool:
            results = pool.map(change, containers)
            wait_until(is_correct, TIMEOUT_S, f"the answers after {action}", pause_s)
            correct_at = time.time()
            list(results)
        return correct_at - self.last_event_time(event, containers)

    def measure_single_starts(self, rounds):
        delays_ms = []
        for number in range(rounds):
            name = f"single-{number}"
            delay_s = self.delay_s("start", [self.create(name)], lambda name=name: self.resolve(name), 0.005)
            delays_ms.append(delay_s * 1000)
        self.rows["one container started, until it is in DNS (ms)"] = statistics.median(delays_ms)
        self.engine.remove_containers()

    def measure_burst(self, action, containers):
        expected = len(containers) if action == "start" else 0

        def is_correct():
            return len(self.agent.get("catalog/service/many")) == expected and len(self.resolve("many")) == expected

        started = time.monotonic()
        delay_s = self.delay_s(action, containers, is_correct, 0.05)
        total_s = time.monotonic() - started
        if expected:
            assert sorted(self.resolve("many")) == sorted(map(self.engine.published_port, containers)), "wrong ports"
        self.rows[f"{action} of {len(containers)} at once: duration (s)"] = total_s
        self.rows[f"{action} of {len(containers)} at once: delay until DNS is correct (s)"] = delay_s

    def measure_rest(self, seconds, baseline):
        processes = {"agent": self.agent, "agent without containers": baseline, self.engine.name: self.engine}
        before = {name: cpu_s(owner.process) for name, owner in processes.items()}
        time.sleep(seconds)
        for name, owner in processes.items():
            self.rows[f"CPU at rest: {name} (% of a core)"] = (cpu_s(owner.process) - before[name]) / seconds * 100

    def measure_rolling_replacement(self, drain_s):
        def add():
            container = self.create("web", drain_s, SERVICE_CHECK_HTTP="/")
            self.start(container)
            port = self.engine.published_port(container)
            found(lambda: port in self.resolve("web"), "the new container in DNS")
            return container

        def send_requests():
            outcomes = collections.Counter()
            while not is_done.wait(0.005):
                outcomes[self.request_page("web")] += 1
            return outcomes

        if self.engine.name == "podman":
            # With netavark 1.4, the bridge's MAC address changes as containers come and go, and requests to the other
            # containers then time out. A container without a service keeps the bridge alive.
            self.engine.run("idle")
            engines.isolation.run("ip link set podman0 address 02:00:00:00:00:01")
        old_containers, is_done = [add() for _ in range(3)], threading.Event()
        with ThreadPoolExecutor(1) as pool:
            client = pool.submit(send_requests)
            try:
                for container in old_containers:
                    add()
                    self.stop(container)
            finally:
                is_done.set()
        outcomes = client.result()
        failures = {outcome: count for outcome, count in outcomes.items() if outcome != 200}
        self.rows[f"failed requests of {outcomes.total():,} in a rolling replacement"] = sum(failures.values())
        if failures:
            print("failed requests:", failures, file=sys.stderr)

    def request_page(self, service):
        """Resolves the service and sends one request without retries. Returns the HTTP status or the error."""
        ports = self.resolve(service)
        if not ports:
            return "no instance in DNS"
        try:
            with contextlib.closing(http.client.HTTPConnection(self.agent.ip, random.choice(ports), 2)) as connection:
                connection.request("GET", "/")
                response = connection.getresponse()
                response.read()
                return response.status
        except (OSError, http.client.HTTPException) as error:
            return type(error).__name__


def cpu_s(process):
    """Returns the user and system time of a process and of its finished children."""
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--lictor", default=os.path.join(engines.ROOT, "target/release/lictor"))
    parser.add_argument("--engine", choices=["docker", "podman"], default="docker")
    parser.add_argument("--containers", type=int, default=200, help="containers to start and stop at once")
    parser.add_argument("--rounds", type=int, default=10, help="containers to start one at a time")
    parser.add_argument("--rest", type=float, default=60, help="seconds of the CPU measurement")
    parser.add_argument("--drain", type=float, default=2, help="seconds that a replaced server runs after SIGTERM")
    options = parser.parse_args()
    engines.isolate()

    with contextlib.ExitStack() as stack:
        engine = stack.enter_context({"docker": engines.Docker, "podman": engines.Podman}[options.engine]())
        directory = stack.enter_context(tempfile.TemporaryDirectory())

        def start_agent(number, *settings):
            agent = Agent(options.lictor, directory, number, ["server = true bootstrap_expect = 1", *settings])
            stack.callback(agent.kill)
            return agent.start().ready()

        bench = Bench(engine, start_agent(1, f'containers {{ enabled = true host = "{engine.host}" }}'))
        baseline = start_agent(2)
        bench.measure_single_starts(options.rounds)
        containers = [bench.create("many") for _ in range(options.containers)]
        bench.measure_burst("start", containers)
        bench.measure_rest(options.rest, baseline)
        bench.measure_burst("stop", containers)
        bench.measure_rolling_replacement(options.drain)
        show({engine.name.title(): [bench.rows]})


if __name__ == "__main__":
    main()
