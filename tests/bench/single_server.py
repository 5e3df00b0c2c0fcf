#!/usr/bin/env python3
"""Runs the Rust benchmarks `dns` and `http`, and prints their rounds as the manual's tables.

    tests/bench/run dns http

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
    found = {"echo": True, "Knot": shutil.which("knotd"), "NSD": shutil.which("nsd"), "Consul": "--consul" in command}
    peers = [name for name in found if found[name]]
    flags = ["--columns", ",".join(["lictor", *peers]).lower(), "--only", "a3,srv3,nxdomain,random,a1300,miss,tcp"]
    costs: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for title, server, nanoseconds in collect(command + flags, DNS_LINE):
        # The zones of Knot and NSD never change.
        if "after a change" not in title or server not in ("Knot", "NSD"):
            costs[title][server].append(int(nanoseconds) / 1_000)
    light_load = [*flags[:2], "--only=a3", "--sockets=1", "--window=4"]
    for title, server, nanoseconds in collect(command + light_load, DNS_LINE):
        costs[f"{title}, 4 queries in flight"][server].append(int(nanoseconds) / 1_000)
    print_table(["query", "lictor (µs)", *(f"{peer} ÷ lictor" for peer in peers)], [
        [title, format_number(statistics.median(it["lictor"])),
         *(format_ratio(it[peer], it["lictor"]) for peer in peers)]
        for title, it in costs.items()])


def format_ratio(peer: list[float], own: list[float]) -> str:
    """Formats the median of the rounds' ratios, with its 95 % confidence interval."""
    if not peer:
        return "–"
    ratios = sorted(other / cost for other, cost in zip(peer, own, strict=True))
    # The number of rounds below the true median is binomial, with a standard deviation of √n / 2.
    outside = max(0, int((len(ratios) - 1.96 * math.sqrt(len(ratios)) - 1) / 2))
    median, low, high = map(format_number, [statistics.median(ratios), ratios[outside], ratios[-1 - outside]])
    return f"{median} ({low}–{high})"


def http(command: list[str]) -> None:
    rounds, flags = defaultdict(list), ["--only", "get16,get128,put,health,watch150-disk"]
    for title, server, metric, value in collect(command + flags, HTTP_LINE):
        rounds[server].append({f"{title} ({metric})": float(value)})
    show(rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parts = {"dns": dns, "http": http}
    parser.add_argument("part", choices=parts)
    parser.add_argument("--generator", metavar="PATH", required=True, help="the executable of the Rust benchmark")
    options, flags = parser.parse_known_args()
    parts[options.part]([options.generator, *flags])


if __name__ == "__main__":
    main()
