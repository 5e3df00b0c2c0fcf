#!/usr/bin/env python3
"""Times a reload that signs a large zone, and the latency of DNS queries before and during it.

    cargo build --release
    tests/bench/signing.py [--records 100000] [--delegations 0] [--algorithm ecdsa-p256] [--rounds 3]

Each record has its own name. A delegation is an NS record and its glue, in addition to `--records`.
"""

import argparse
import os
import statistics
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from agent import ROOT, Agent
from report import show
from support import wait_until


def zone_text(serial, options):
    lines = [f"$TTL 1h\n@ SOA ns host {serial} 2h 10m 1w 5m\n@ NS ns\nns A 192.0.2.53"]
    lines += (f"host-{number} A 192.0.2.1" for number in range(options.records))
    lines += (f"sub-{number} NS ns.sub-{number}\nns.sub-{number} A 192.0.2.2" for number in range(options.delegations))
    return "\n".join(lines) + "\n"


def query_until(agent, is_done):
    """Sends about 1,000 queries per second, and returns their latencies in ms."""
    latencies = []
    while not is_done():
        started = time.perf_counter()
        assert agent.ask(f"host-{len(latencies) % 100}.example.test") == 1, "a query was not answered"
        latencies.append((time.perf_counter() - started) * 1000)
        time.sleep(0.001)
    return latencies


def describe(state, latencies):
    cuts = statistics.quantiles(latencies, n=100, method="inclusive")
    figures = {"median": cuts[49], "99th percentile": cuts[98], "maximum": max(latencies)}
    return {f"latency while {state}, {name} (ms)": value for name, value in figures.items()}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--lictor", default=os.path.join(ROOT, "target/release/lictor"))
    parser.add_argument("--records", type=int, default=100_000)
    parser.add_argument("--delegations", type=int, default=0)
    parser.add_argument("--algorithm", default="ecdsa-p256")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor(1) as pool:
        key, zone = Path(directory, "key"), Path(directory, "example.test.zone")
        subprocess.run([options.lictor, "dnssec", "keygen", "-algorithm", options.algorithm, key],
                       check=True, stdout=subprocess.DEVNULL)
        zone.write_text(zone_text(0, options))
        config = f'zones_dir = "{directory}" dns_signing "example.test" {{ key_file = "{key}" }}'
        agent = Agent(options.lictor, ("-dev", "-log-level", "warn", "-hcl", config), patience=600)
        try:
            # A large zone is signed after the agent has become ready.
            wait_until(lambda: agent.ask("host-0.example.test"), 600, "the signed zone", pause=0.1)
            deadline = time.perf_counter() + 2
            idle = describe("idle", query_until(agent, lambda: deadline < time.perf_counter()))
            rounds = [{"memory (MiB)": agent.rss_mib()} | idle]
            for serial in range(1, options.rounds + 1):
                zone.write_text(zone_text(serial, options))
                started = time.perf_counter()
                reload = pool.submit(agent.request, "PUT", "/v1/agent/reload", timeout=600)
                latencies = query_until(agent, reload.done)
                assert reload.result()[0] == 200, reload.result()
                rounds.append({"reload (s)": time.perf_counter() - started} | describe("signing", latencies))
            show({"lictor": rounds})
        finally:
            agent.stop()


if __name__ == "__main__":
    main()
