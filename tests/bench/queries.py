#!/usr/bin/env python3
"""Measures DNS with dnsperf: the CPU time of forwarding and of many names, or the latency at a fixed rate.

    apt install dnsperf knot unbound
    tests/bench/run resolver many-names latency

The measured server has core 0. dnsperf, the upstream server and this program share core 1.
"""

import argparse
import os
import random
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from clients import cpu_seconds
from report import Rows, show

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support import SERVER, Agent, Place, address, at_rate, short, until  # noqa: E402

ON_SERVER_CORE = ["taskset", "-c", "0"]
ZONE = "$TTL 1h\n@ SOA ns host 1 2h 10m 1w 5m\n@ NS ns\nns A 192.0.2.53\n"
CACHED_NAMES, NEW_NAMES_PER_SECOND_MAX = 100, 100_000
SERVICES, INSTANCES = 1_000, 10
QUERIES_PER_SECOND, CHANGES_PER_SECOND = 2_000, 100
MANY_SERVICES, MANY_INSTANCES, MANY_NODES = 10_000, 3, 1_000
ABSENT_NAMES = 5_000
TIMEOUT_SECONDS = 1
FORWARDED_ZONES = 1_000

# A title, a pattern for the names, whether the names are repeated, and the expected response code.
CostRow = tuple[str, str, bool, str]
FORWARDED_ROWS = [("forwarded new name", "new-{}.site.example", False, "NOERROR"),
                  ("forwarded cached name", "cached-{}.site.example", True, "NOERROR")]
CATALOG_ROWS = [("service", "web.service.consul", True, "NOERROR"),
                ("new absent service", "absent-{}.service.consul", False, "NXDOMAIN")]


def start_agents(place: Place, options: argparse.Namespace, *settings: str) -> dict[str, Agent]:
    programs = enumerate([("lictor", options.lictor), ("Consul", options.consul)], 1)
    return {name: start_agent(place, binary, number, *settings) for number, (name, binary) in programs if binary}


def start_agent(place: Place, binary: str, number: int, *settings: str) -> Agent:
    agent = place.agent(binary, number, SERVER.format(1), *settings)
    agent.under = ON_SERVER_CORE
    return agent.start().ready()


def run_dnsperf(server: str, names: list[str], *flags: str, types: str = "A", codes: str = "NOERROR") -> str:
    """Queries the types of each name, checks which response codes occur, and returns dnsperf's output."""
    ip, port = server.split(":")
    # With a pipe for the output, this process would compete with dnsperf for its core.
    with tempfile.NamedTemporaryFile() as queries, tempfile.NamedTemporaryFile() as log:
        Path(queries.name).write_text("".join(f"{name} {it}\n" for name in names for it in types.split()))
        command = ["dnsperf", "-s", ip, "-p", port, "-d", queries.name, "-e", f"-t{TIMEOUT_SECONDS}", *flags]
        subprocess.run(command, stdout=log, check=True)
        output = Path(log.name).read_text()
    assert re.findall("[A-Z]+", re.findall("Response codes:(.*)", output)[0]) == codes.split(), output[-1_000:]
    return output


def count_completed(output: str) -> int:
    return int(re.findall(r"Queries completed: +(\d+)", output)[0])


def start_knot(place: Place, beside: Agent, domain: str, zone: str) -> subprocess.Popen[bytes]:
    process = place.spawn(beside, "knotd", "-c", place.write("knot.conf", (
        f"server:\n  listen: {address(9)}@5300\n  rundir: {place.folder}\n  udp-workers: 1\n"
        f"database:\n  storage: {place.folder}\n"
        f"zone:\n  - domain: {domain}\n    file: {place.write('zone', ZONE + zone)}\n")))
    until(lambda: short(f"{address(9)}:5300", f"ns.{domain}"), "an answer from Knot")
    return process


def resolver(place: Place, options: argparse.Namespace) -> dict[str, list[Rows]]:
    upstream = address(9)
    agents = start_agents(place, options, f'recursors = ["{upstream}:5300"]')
    servers = {name: (agent.dns, agent.process) for name, agent in agents.items()}
    start_knot(place, agents["lictor"], "site.example", "* A 192.0.2.1\n")
    if shutil.which("unbound"):
        forward = f'forward-zone: name: "site.example" forward-addr: {upstream}@5300'
        process = place.unbound(agents["lictor"], 3, forward)
        os.sched_setaffinity(process.pid, {0})
        servers["unbound"] = f"{address(3)}:5300", process
        until(lambda: short(servers["unbound"][0], "ns.site.example"), "an answer from unbound")
    return measure_costs(servers, options, FORWARDED_ROWS)


def forward_zones(place: Place, options: argparse.Namespace) -> dict[str, list[Rows]]:
    upstream = f'["{address(9)}:5300"]'
    apexes = ["site.example", *(f"zone-{n}.example" for n in range(1, FORWARDED_ZONES))]
    zones = " ".join(f'"{apex}" = {upstream}' for apex in apexes)
    common = f'recursors = {upstream} service {{ name = "web" address = "192.0.2.80" }}'
    variants = [("baseline", options.baseline, ""), ("lictor", options.lictor, ""),
                (f"{FORWARDED_ZONES:,} zones", options.lictor, f"dns_config {{ forward_zones {{ {zones} }} }}")]
    agents = {name: start_agent(place, binary, number, common, setting)
              for number, (name, binary, setting) in enumerate(variants, 1)}
    start_knot(place, agents["lictor"], "example", "* A 192.0.2.1\n")
    servers = {name: (agent.dns, agent.process) for name, agent in agents.items()}
    for server, _ in servers.values():
        until(lambda server=server: short(server, "www.site.example") and short(server, "web.service.consul"), server)
    return measure_costs(servers, options, FORWARDED_ROWS + CATALOG_ROWS)


def measure_costs(servers: dict[str, tuple[str, subprocess.Popen[bytes]]], options: argparse.Namespace,
                  rows: list[CostRow]) -> dict[str, list[Rows]]:
    rounds: dict[str, list[Rows]] = {name: [] for name in servers}
    for number in range(options.rounds):
        for title, pattern, is_repeated, code in rows:
            count = CACHED_NAMES if is_repeated else int(NEW_NAMES_PER_SECOND_MAX * options.seconds)
            names = [pattern.format(f"{number}-{n}") for n in range(count)]
            for name, (server, process) in servers.items():
                if is_repeated:
                    run_dnsperf(server, names, "-n1", codes=code)
                before = cpu_seconds(process)
                flags = [] if is_repeated else ["-n1"]
                output = run_dnsperf(server, names, f"-l{options.seconds}", "-c4", *flags, codes=code)
                cost = (cpu_seconds(process) - before) / count_completed(output)
                rounds[name].append({f"CPU time per {title} (µs)": cost * 1e6})
    return rounds


def many_names(place: Place, options: argparse.Namespace) -> dict[str, list[Rows]]:
    agent = start_agents(place, options)["lictor"]
    instances = [(n // MANY_INSTANCES, n % MANY_NODES) for n in range(MANY_SERVICES * MANY_INSTANCES)]
    for node in range(MANY_NODES):
        agent.put("catalog/register", {"Node": f"n{node}", "Address": "192.0.2.1"})
    for first in range(0, len(instances), 64):
        agent.put("txn", [set_instance(*it) for it in instances[first:first + 64]])
    zone = "".join(f"s{service}.service A 10.0.{node >> 8}.{node & 255}\n" for service, node in instances)
    knot = start_knot(place, agent, "consul", zone)
    subprocess.run(["taskset", "-apc", "0", str(knot.pid)], check=True, stdout=subprocess.DEVNULL)
    names = [f"s{random.randrange(MANY_SERVICES) if n % 5 else -n - 1}.service.consul" for n in range(100_000)]

    absent = [f"host-{n}.service.consul" for n in range(ABSENT_NAMES)]

    def measure(server: str, process: subprocess.Popen[bytes], other_seconds: float = 0,
                names: list[str] = names, codes: str = "NOERROR NXDOMAIN") -> float:
        before = cpu_seconds(process)
        output = run_dnsperf(server, names, f"-l{options.seconds}", "-c8", types="A AAAA", codes=codes)
        return (cpu_seconds(process) - before - other_seconds) * 1e6 / count_completed(output)

    rounds: dict[str, list[Rows]] = {"lictor": [], "Knot": []}
    for _ in range(options.rounds):
        still, peer = measure(agent.dns, agent.process), measure(f"{address(9)}:5300", knot)
        with at_rate(CHANGES_PER_SECOND, lambda _: agent.put("txn", [set_instance(*random.choice(instances))])):
            before = cpu_seconds(agent.process)
            time.sleep(options.seconds)
            changing = measure(agent.dns, agent.process, cpu_seconds(agent.process) - before)
        denied = measure(agent.dns, agent.process, names=absent, codes="NXDOMAIN")
        peer_denied = measure(f"{address(9)}:5300", knot, names=absent, codes="NXDOMAIN")
        labels = ["CPU time per query (µs)", "with changes (µs)", "repeated absent names (µs)"]
        for name, costs in [("lictor", [still, changing, denied]), ("Knot", [peer, peer, peer_denied])]:
            rounds[name].append(dict(zip(labels, costs, strict=True)))
    return rounds


def latency(place: Place, options: argparse.Namespace) -> dict[str, list[Rows]]:
    agents = start_agents(place, options)
    for agent in agents.values():
        for node in range(INSTANCES):
            agent.put("catalog/register", {"Node": f"n{node}", "Address": f"192.0.2.{node + 1}"})
        for service in range(SERVICES):
            agent.put("txn", [set_instance(service, node) for node in range(INSTANCES)])
    rounds = {name: [] for name in agents}
    for _ in range(options.rounds):
        for name, agent in agents.items():
            rounds[name].append(measure_latency(agent, options.seconds))
    return rounds


def set_instance(service: int, node: int) -> dict[str, object]:
    """Returns the transaction operation that gives an instance a random address."""
    ip = "10.{}.{}.{}".format(*random.randbytes(3))
    instance = {"ID": f"s{service}", "Service": f"s{service}", "Address": ip}
    return {"Service": {"Verb": "set", "Node": f"n{node}", "Service": instance}}


def measure_latency(agent: Agent, seconds: float) -> Rows:
    names = [f"s{random.randrange(SERVICES)}.service.consul" for _ in range(int(QUERIES_PER_SECOND * seconds))]
    started = time.monotonic()
    with at_rate(CHANGES_PER_SECOND, lambda n: agent.put("txn", [set_instance(n % SERVICES, 0)])) as changes:
        # The high limit of outstanding queries lets dnsperf keep its rate while the server stalls.
        output = run_dnsperf(agent.dns, names, "-v", "-n1", f"-Q{QUERIES_PER_SECOND}", "-q10000")
    elapsed = time.monotonic() - started
    times = [float(it) for it in re.findall(r"^> NOERROR \S+ A (\S+)", output, re.MULTILINE)]
    lost = len(names) - len(times)
    cuts = statistics.quantiles(times + [TIMEOUT_SECONDS] * lost, n=1_000, method="inclusive")
    return {"median (ms)": cuts[499] * 1_000, "99.9th percentile (ms)": cuts[998] * 1_000,
            "lost queries in the worst round": lost, "achieved changes per second": len(changes) / elapsed}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parts = {"resolver": resolver, "forward-zones": forward_zones, "many-names": many_names, "latency": latency}
    parser.add_argument("part", choices=parts)
    parser.add_argument("--lictor", metavar="PATH", required=True)
    parser.add_argument("--baseline", metavar="PATH", help="another build of lictor, for forward-zones")
    parser.add_argument("--consul", metavar="PATH")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2, help="time of one measurement")
    options = parser.parse_args()
    os.sched_setaffinity(0, {1})
    place = Place()
    try:
        place.setUp()
        show(parts[options.part](place, options))
    finally:
        place.doCleanups()


if __name__ == "__main__":
    main()
