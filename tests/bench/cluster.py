#!/usr/bin/env python3
"""Three servers of lictor beside three of a real Consul: founding, failover, throughput, memory, restart.

    cargo build --release
    tests/bench/cluster.py [--consul PATH] [--rounds 3] [--only failover,rates]

All servers run on loopback with `raft_multiplier = 1` and keep their state on disk. Every part of a round has a cluster
of its own, and the two programs take turns. The table shows medians. `cargo bench --bench http` is the load generator.
"""

import argparse
import base64
import contextlib
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time

from report import show

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "cluster"))
from servers import LICTOR, ROOT, Cluster, wait_until  # noqa: E402: from the folder above

BATCH = 64


def failover(cluster, options):
    """Kills the leader over and over; a client that writes through another server waits for its next success."""
    waits = []
    for _ in range(options.kills):
        leader = cluster.wait_for_leader()
        survivor = next(server for server in cluster.servers if server is not leader)
        assert survivor.takes_write()
        begun = time.perf_counter()
        leader.kill()
        wait_until(lambda: survivor.takes_write(timeout=30), 120, "a write after the leader's death")
        waits.append((time.perf_counter() - begun) * 1000)
        cluster.start(leader)
        cluster.wait_until_whole()
    return {"failover, median (ms)": statistics.median(waits), "failover, worst (ms)": max(waits)}


def rates(cluster, options):
    leader = cluster.wait_for_leader()
    followers = [server for server in cluster.servers if server is not leader]
    rows = {}
    for request, connections, servers, title in [
        ("put", [1, 16, 128], [leader], "writes at the leader"),
        ("put", [16], followers[:1], "writes at a follower"),
        ("get", [16, 128], [leader], "reads at the leader"),
        ("get", [16], followers[:1], "reads at a follower"),
        ("stale", [16], [leader], "?stale reads at the leader"),
        ("stale", [16], followers, "?stale reads at a follower"),
        ("register", [16], [leader], "registrations at the leader"),
    ]:
        command = [options.generator, "--seconds", str(options.seconds), "--requests", request,
                   "--connections", ",".join(map(str, connections)),
                   "--servers", ",".join(f"{server.address}:{server.http}" for server in servers)]
        table = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
        for line in table.splitlines()[2:]:
            _, count, *found = (cell.strip() for cell in line.strip("|").split("|"))
            rows[f"{title}, {count} connection{'s' * (count != '1')} (/s)"] = statistics.mean(map(float, found))
    return rows


def transact(server, operations):
    """Sends operations in transactions that Consul takes, over one connection."""
    with contextlib.closing(server.connect(timeout=60)) as connection:
        for first in range(0, len(operations), BATCH):
            connection.request("PUT", "/v1/txn", json.dumps(operations[first:first + BATCH]))
            answer = connection.getresponse()
            body = answer.read()
            assert answer.status == 200, (answer.status, body[:200])


def memory(cluster, options):
    leader = cluster.wait_for_leader()
    for first in range(0, options.instances, 1_000):
        node = f"node-{first // 1_000}"
        services = [{"Service": {"Verb": "set", "Node": node, "Service": {
            "ID": f"web-{number}", "Service": f"web-{number % 1_000}", "Port": 80, "Tags": ["v1"]}}}
            for number in range(first, min(first + 1_000, options.instances))]
        transact(leader, [{"Node": {"Verb": "set", "Node": {"Node": node, "Address": "10.0.0.1"}}}, *services])
    time.sleep(options.rest)
    followers = [server.rss_mib() for server in cluster.servers if server is not leader]
    return {f"memory of the leader, {options.instances} instances (MiB)": leader.rss_mib(),
            f"memory of a follower, {options.instances} instances (MiB)": statistics.mean(followers)}


def restart(cluster, options):
    leader = cluster.wait_for_leader()
    value = base64.b64encode(os.urandom(150)).decode()
    for first in range(0, options.keys, 6_400):
        numbers = range(first, min(first + 6_400, options.keys))
        transact(leader, [{"KV": {"Verb": "set", "Key": f"big/{number}", "Value": value}} for number in numbers])
    follower = next(server for server in cluster.servers if server is not leader)
    has_last = lambda: follower.json(f"/v1/kv/big/{options.keys - 1}?stale") is not None
    wait_until(has_last, 60, "the last key at a follower")
    follower.kill()
    begun = time.perf_counter()
    cluster.start(follower)
    wait_until(has_last, 300, "the last key after a restart")
    return {f"restart with {options.keys} keys (ms)": (time.perf_counter() - begun) * 1000}


PARTS = {"founding": lambda *_: {}, "failover": failover, "rates": rates, "memory": memory, "restart": restart}


def measure(binary, part, options):
    with tempfile.TemporaryDirectory(prefix="cluster-") as folder, Cluster(binary, folder) as cluster:
        for server in cluster.servers:
            server.extra_flags.append("-hcl=performance { raft_multiplier = 1 }")
        founded = {"first write after the third start (ms)": cluster.form() * 1000}
        cluster.wait_until_whole()
        return founded | PARTS[part](cluster, options)


def build_generator(bench):
    """Builds the load generator of a bench, unless that is done, and returns its path."""
    command = ["cargo", "bench", "--bench", bench, "--no-run", "--message-format=json"]
    lines = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, cwd=ROOT).stdout.splitlines()
    built = [message for message in map(json.loads, lines) if message.get("target", {}).get("name") == bench]
    return built[-1]["executable"]


def compare(parser, parts, measure, loaded, is_shared=False):
    """Measures parts of lictor and Consul in turn, and prints medians. Adds the flags that all such benches have.

    `loaded` names the part that needs a load generator, and the bench that is one. With `is_shared`, `measure` receives
    the list of all chosen parts, so that they can share a cluster."""
    parser.add_argument("--lictor", metavar="PATH", default=LICTOR, help="`none` measures Consul alone")
    parser.add_argument("--consul", metavar="PATH", default=shutil.which("consul"))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", metavar="PART,PART", default=",".join(parts), help=", ".join(parts))
    parser.add_argument("--seconds", type=float, default=3, help="time of one throughput measurement")
    parser.add_argument("--rest", type=float, default=10, help="seconds of rest before memory is read")
    parser.add_argument("--generator", metavar="PATH", help="load generator, if not the one that Cargo builds")
    options = parser.parse_args()
    chosen = options.only.split(",")
    if unknown := [part for part in chosen if part not in parts]:
        parser.error(f"--only: there is no part {unknown[0]}, but {', '.join(parts)}")
    binaries = {name: path for name, path in [("lictor", options.lictor), ("Consul", options.consul)]
                if path and path != "none"}
    if missing := [path for path in binaries.values() if not os.path.exists(path)]:
        sys.exit(f"{missing[0]} is not there; `cargo build --release` builds lictor")
    part, bench = loaded
    if part in chosen:
        options.generator = options.generator or build_generator(bench)
    rounds = {name: [] for name in binaries}
    for number in range(options.rounds):
        for part in [chosen] if is_shared else chosen:
            for name, binary in binaries.items():
                rows = measure(binary, part, options)
                print(f"round {number + 1}, {name}: {json.dumps(rows, ensure_ascii=False)}", file=sys.stderr)
                rounds[name].append(rows)
    show(rounds)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--kills", type=int, default=20, help="leaders that are killed in a round")
    parser.add_argument("--instances", type=int, default=100_000)
    parser.add_argument("--keys", type=int, default=100_000)
    compare(parser, PARTS, measure, ("rates", "http"))


if __name__ == "__main__":
    main()
