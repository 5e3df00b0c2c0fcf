#!/usr/bin/env python3
"""Runs the Rust benchmarks `dns` and `http`, and prints their rounds as the manual's tables.

    tests/bench/run dns dns-ratios http

The Rust benchmark receives all flags that are not listed here.
"""

import argparse
import math
import re
import shutil
import statistics
import subprocess
import sys
from collections import defaultdict

from report import format_number, print_table, show

DNS_LINE = r"^\d+ (.+?) +(echo|lictor|Knot|NSD|Consul) +(\d+) ns "
HTTP_LINE = r"^\d+: (.+), (lictor|Consul), (.+): ([\d.]+)$"
# The HTTP benchmark exits with this code after it has missed one of its goals.
MISSED_GOAL = 2


def collect(command: list[str], pattern: str) -> list[tuple[str, ...]]:
    """Runs a benchmark, and returns the fields of each measurement that it logs."""
    result = subprocess.run(command, capture_output=True, text=True)
    sys.stderr.write(result.stderr)
    measurements = re.findall(pattern, result.stderr, re.MULTILINE)
    if result.returncode not in (0, MISSED_GOAL) or not measurements:
        sys.exit(f"{result.stdout}{command[0]} failed")
    return measurements


def dns(command: list[str]) -> None:
    peers = {"knot": shutil.which("knotd"), "nsd": shutil.which("nsd"), "consul": "--consul" in command}
    columns = ",".join(["lictor", "echo", *filter(peers.get, peers)])
    flags = ["--columns", columns, "--only", "a3,srv3,nxdomain,random,a1300,srv1300,miss,miss-srv,tcp"]
    rounds = defaultdict(list)
    for title, server, nanoseconds in collect(command + flags, DNS_LINE):
        # The zones of Knot and NSD never change.
        if "after a change" not in title or server not in ("Knot", "NSD"):
            rounds[server].append({title: int(nanoseconds) / 1_000})
    show(rounds, has_ratios=False)


def ratios(command: list[str]) -> None:
    lines = []
    for scenario, peer in [("a3", "echo"), *([("nxdomain", "Knot")] if shutil.which("knotd") else [])]:
        results = collect([*command, "--only", scenario, "--columns", f"lictor,{peer.lower()}"], DNS_LINE)
        costs = [[int(ns) / 1_000 for _, server, ns in results if server == name] for name in ("lictor", peer)]
        pairs = sorted(own / other for own, other in zip(*costs, strict=True))
        # The number of pairs below the true median is binomial, with a standard deviation of √n / 2.
        outside = max(0, int((len(pairs) - 1.96 * math.sqrt(len(pairs)) - 1) / 2))
        lines.append([results[0][0], peer, *(format_number(statistics.median(it)) for it in costs),
                      f"{statistics.median(pairs):.2f}", f"{pairs[outside]:.2f} to {pairs[-1 - outside]:.2f}"])
    print_table(["query", "peer", "lictor (µs)", "peer (µs)", "lictor ÷ peer", "95 % confidence interval"], lines)


def http(command: list[str]) -> None:
    rounds, flags = defaultdict(list), ["--only", "get16,get128,put,health,watch150-disk"]
    for title, server, metric, value in collect(command + flags, HTTP_LINE):
        rounds[server].append({f"{title} ({metric})": float(value)})
    show(rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parts = {"dns": dns, "ratios": ratios, "http": http}
    parser.add_argument("part", choices=parts)
    parser.add_argument("--generator", metavar="PATH", required=True, help="the executable of the Rust benchmark")
    options, flags = parser.parse_known_args()
    parts[options.part]([options.generator, *flags])


if __name__ == "__main__":
    main()
