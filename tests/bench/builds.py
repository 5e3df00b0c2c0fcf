#!/usr/bin/env python3
"""Compares the speed of two or more builds of lictor.

    tests/bench/run builds --lictor PATH --baseline PATH

The speed of a shared machine changes by more than builds usually differ. The clusters of all builds therefore run at
the same time, and take turns under short bursts of load.
"""

import argparse
import contextlib
import statistics
import subprocess
import tempfile
from collections import defaultdict

from cluster import Cluster, transact
from report import format_number, print_table
from single_server import format_ratio

HTTP_REQUESTS = {"key reads": "get", "health reads": "health", "key writes": "put", "registrations": "register"}


def start_leader(stack, binary):
    """Starts three servers that have a service with ten instances, and returns their leader."""
    cluster = stack.enter_context(Cluster(binary, stack.enter_context(tempfile.TemporaryDirectory())))
    cluster.form()
    cluster.wait_until_whole()
    leader = cluster.wait_for_leader()
    for number in range(10):
        node = f"web-{number}"
        transact(leader, [
            {"Node": {"Verb": "set", "Node": {"Node": node, "Address": f"10.0.0.{number + 1}"}}},
            {"Service": {"Verb": "set", "Node": node, "Service": {"ID": "web", "Service": "web", "Port": 80}}},
            {"Check": {"Verb": "set", "Check": {"Node": node, "CheckID": "web", "Status": "passing"}}},
        ])
    return leader


def measure(title, leader, options):
    """Returns the number of responses per second in one burst."""
    def run(generator, port, *flags):
        command = [generator, "--seconds", str(options.seconds), "--servers", f"{leader.address}:{port}", *flags]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    if title not in HTTP_REQUESTS:
        return int(run(options.dns_generator, leader.dns)) / options.seconds
    return float(run(options.http_generator, leader.http, "--requests", HTTP_REQUESTS[title]).split("|")[-2])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("baseline", help="the binary with which the others are compared")
    parser.add_argument("binaries", nargs="+", metavar="binary")
    parser.add_argument("--dns-generator", metavar="PATH", required=True)
    parser.add_argument("--http-generator", metavar="PATH", required=True)
    parser.add_argument("--rounds", type=int, default=61)
    parser.add_argument("--seconds", type=float, default=0.1, help="the length of a burst")
    options = parser.parse_args()

    rows = []
    with contextlib.ExitStack() as stack:
        leaders = [start_leader(stack, binary) for binary in [options.baseline, *options.binaries]]
        for title in ["DNS queries", *HTTP_REQUESTS]:
            rates = defaultdict(list)
            for number in range(options.rounds):
                # A burst of writes slows the next one, so the order changes.
                for leader in leaders[::-1] if number % 2 else leaders:
                    rates[leader].append(measure(title, leader, options))
            baseline, *others = (rates[leader] for leader in leaders)
            ratios = [format_ratio(it, baseline) for it in others]
            rows.append([title, format_number(statistics.median(baseline)), *ratios])
    print_table(["", "baseline (/s)", *(f"{binary} ÷ baseline" for binary in options.binaries)], rows)


if __name__ == "__main__":
    main()
