#!/usr/bin/env python3
"""Measures what other clients wait while one floods the leader, or while a server handles a very large catalog.

    cargo build --release
    apt install wrk
    tests/bench/load.py flood [--servers 3] [--seconds 60] [--consul PATH]
    tests/bench/load.py large [--instances 1000000]
    tests/bench/load.py maintenance [--instances 100000]

A catalog has 10 instances per service and 100 per node. The other client has its own address, and writes a key and
queries DNS every 20 ms.
"""

import argparse
import base64
import contextlib
import http.client
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from clients import ask
from cluster import LICTOR, Cluster, transact, wait_until
from report import Rows, show

# The arguments of `wrk.format`, in Lua. `n` counts the requests.
FLOODS = {
    "small writes": '"PUT", "/v1/kv/flood/" .. n % 1000, nil, tostring(n)',
    "all keys": '"GET", "/v1/kv/k?recurse"',
    "all services": '"GET", "/v1/internal/ui/services"',
    "all services, distinct": '"GET", "/v1/internal/ui/services?n=" .. n',
}
PROBE_TIMEOUT = 20


def register_instances(server, count, per_service=10):
    nodes, services = count // 100, count // per_service
    transact(server, [{"Node": {"Verb": "set", "Node": {"Node": f"n{n}", "Address": f"10.{n >> 8}.{n & 255}.1"}}}
                      for n in range(nodes)])
    for first in range(0, count, 6_400):
        transact(server, [{"Service": {"Verb": "set", "Node": f"n{n * 7_919 % nodes}", "Service": {
            "ID": f"svc{n % services}-{n}", "Service": f"svc{n % services}", "Port": 8_000 + n % 1_000,
            "Tags": ["v1", "zone-a"], "Meta": {"version": "1.2.3"}}}} for n in range(first, min(first + 6_400, count))])


def write_key(server):
    connection = http.client.HTTPConnection(server.address, server.http, PROBE_TIMEOUT, ("127.0.0.9", 0))
    with contextlib.closing(connection):
        connection.request("PUT", "/v1/kv/probe", str(time.monotonic()))
        return connection.getresponse().status == 200


def resolves(server):
    with contextlib.suppress(OSError):
        return ask(server, "svc0")


@contextlib.contextmanager
def probing(server, kinds=("write", "DNS")):
    """Yields the other client's latencies in ms, sorted on exit. A failure counts as the timeout."""
    latencies, stop = {"write": [], "DNS": []}, threading.Event()

    def repeat(probe, results):
        while not results or not stop.wait(0.02):
            started, has_succeeded = time.perf_counter(), False
            with contextlib.suppress(OSError, http.client.HTTPException):
                has_succeeded = probe(server)
            results.append((time.perf_counter() - started if has_succeeded else PROBE_TIMEOUT) * 1_000)
        results.sort()

    threads = [threading.Thread(target=repeat, args=(probe, latencies[name]))
               for name, probe in [("write", write_key), ("DNS", resolves)] if name in kinds]
    for thread in threads:
        thread.start()
    try:
        yield latencies
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def raft_term(cluster):
    return max(int(server.json("/v1/agent/self", 60)["Stats"]["raft"]["term"]) for server in cluster.servers)


def flood(cluster, options):
    leader, rows = cluster.wait_for_leader(), {}
    count, value = options.instances or 20_000, base64.b64encode(b"x" * 200).decode()
    register_instances(leader, count)
    transact(leader, [{"KV": {"Verb": "set", "Key": f"k/{n}", "Value": value}} for n in range(count)])
    script = Path(leader.data).with_name("requests.lua")
    for name, arguments in FLOODS.items():
        leader, term = cluster.wait_for_leader(), raft_term(cluster)
        script.write_text(f"n = 0 function request() n = n + 1 return wrk.format({arguments}) end")
        command = ["wrk", "-t1", "-c150", f"-d{options.seconds}s", "-s", script]
        with probing(leader) as latencies:
            subprocess.run([*command, f"http://{leader.address}:{leader.http}"], check=True, stdout=subprocess.DEVNULL)
        rows |= {f"{name}: {kind} p99 (ms)": times[len(times) * 99 // 100] for kind, times in latencies.items()}
        rows[f"{name}: elections"] = raft_term(cluster) - term
        # This read waits behind the requests that the flood has left.
        leader.request("GET", "/v1/internal/ui/services", timeout=120)
    return rows


def large(cluster, options):
    leader, rows = cluster.wait_for_leader(), {}

    def measure(name, work):
        with probing(leader) as latencies:
            started = time.perf_counter()
            work()
            rows[f"{name} (ms)"] = (time.perf_counter() - started) * 1_000
            time.sleep(1)
        rows[f"{name}: longest write (ms)"] = latencies["write"][-1]

    def get(path):
        assert leader.request("GET", path, timeout=300)[0] == 200

    def run(*words):
        environment = {"CONSUL_HTTP_ADDR": f"{leader.address}:{leader.http}"}
        subprocess.run([leader.binary, *words], env=environment, check=True, stdout=subprocess.DEVNULL)

    measure("loading", lambda: register_instances(leader, options.instances or 1_000_000))
    time.sleep(10)
    rows["memory (MiB)"] = leader.rss_mib()
    for path in ["/v1/catalog/services", "/v1/internal/ui/services", "/v1/agent/metrics"]:
        measure(path, lambda path=path: get(path))
    if not options.consul:
        measure("status", lambda: run("status"))
    measure("snapshot", lambda: run("snapshot", "save", f"{leader.data}.snap"))
    leader.kill()
    cluster.start(leader)
    rows["restart (ms)"] = wait_until(lambda: resolves(leader), 300, "an answer") * 1_000
    cluster.wait_until_whole()
    measure("restore", lambda: run("snapshot", "restore", f"{leader.data}.snap"))
    status = Path(f"/proc/{leader.process.pid}/status").read_text()
    rows["restore: peak memory (MiB)"] = int(status.split("VmHWM:")[1].split()[0]) / 1024
    return rows


def maintenance(cluster: Cluster, options: argparse.Namespace) -> Rows:
    """Starts and ends the maintenance of one name that has all instances. Consul has no such request."""
    leader, count, rows = cluster.wait_for_leader(), options.instances or 100_000, {}
    register_instances(leader, count, per_service=count)
    for name, method, is_in_dns in [("entering maintenance", "PUT", False), ("leaving maintenance", "DELETE", True)]:
        with probing(leader, ["write"]) as latencies:
            started = time.perf_counter()
            assert leader.request(method, "/v1/catalog/maintenance?name=svc0", timeout=300)[0] == 200
            rows[f"{name} (ms)"] = (time.perf_counter() - started) * 1_000
            # The probe also covers any work that the server does after its response.
            time.sleep(1)
            wait_until(lambda it=is_in_dns: bool(ask(leader, "svc0")) == it, 60, f"the answer after {name}", pause=0.5)
        rows[f"{name}: longest write (ms)"] = latencies["write"][-1]
    return rows


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parts = {"flood": flood, "large": large, "maintenance": maintenance}
    parser.add_argument("part", choices=parts)
    parser.add_argument("--lictor", metavar="PATH", default=LICTOR)
    parser.add_argument("--consul", metavar="PATH")
    parser.add_argument("--servers", type=int, default=1)
    parser.add_argument("--instances", type=int)
    parser.add_argument("--seconds", type=int, default=10, help="time of one flood")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    rounds = {name: [] for name in ("lictor", "Consul") if getattr(options, name.lower())}
    for _ in range(options.rounds):
        for name, results in rounds.items():
            with (tempfile.TemporaryDirectory(prefix="load-") as directory,
                  Cluster(getattr(options, name.lower()), directory, options.servers) as cluster):
                for server in cluster.servers:
                    server.extra_flags = ["-log-level=warn"]
                cluster.form()
                cluster.wait_until_whole()
                results.append(parts[options.part](cluster, options))
    show(rounds)


if __name__ == "__main__":
    main()
