#!/usr/bin/env python3
"""Measures `lictor plan` for many nodes in a large catalog. Every file of those nodes changes.

    tests/bench/run plan
"""

import argparse
import json
import subprocess
import sys
import time
from pathlib import Path

from report import Rows, show

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support import SERVER, Agent, Place, address, until  # noqa: E402

SERVICES, INSTANCES_PER_NODE = 1_000, 20


def write_files(place: Place, directory: str, node: int, port: int) -> str:
    for number in range(INSTANCES_PER_NODE):
        name = f"s{(node * INSTANCES_PER_NODE + number) % SERVICES}"
        check = {"ttl": "1h", "status": "passing"}
        service = {"name": name, "port": port, "tags": [f"v{port}", "blue"], "check": check}
        place.write(f"{directory}/{node}/{name}.json", json.dumps({"service": service}))
    return f"{place.folder}/{directory}/{node}"


def start_site(place: Place, options: argparse.Namespace) -> list[Agent]:
    """Returns the client agents. The other instances are on nodes without an agent."""
    server = place.agent(options.lictor, 1, SERVER.format(1)).start().ready()
    clients = [place.agent(options.lictor, 2 + n, f'retry_join = ["{address(1)}"]') for n in range(options.nodes)]
    for node, client in enumerate(clients):
        client.flags = ["-config-dir", write_files(place, "old", node, 80)]
        client.start()
    for node in range(options.nodes, options.instances // INSTANCES_PER_NODE):
        numbers = range(node * INSTANCES_PER_NODE, (node + 1) * INSTANCES_PER_NODE)
        services = [{"Service": f"s{n % SERVICES}", "Port": 80, "Tags": ["v80", "blue"]} for n in numbers]
        operations = [{"Service": {"Verb": "set", "Node": f"n{node}", "Service": it}} for it in services]
        machine = {"Node": f"n{node}", "Address": "192.0.2.1"}
        server.put("txn", [{"Node": {"Verb": "set", "Node": machine}}, *operations])
    for client in clients:
        path = f"health/node/{client.name}"
        until(lambda path=path: len(server.get(path)) == INSTANCES_PER_NODE + 1, client.name)
    return clients


def measure(place: Place, options: argparse.Namespace) -> list[Rows]:
    clients = start_site(place, options)
    arguments = [f"{it.name}={write_files(place, 'new', node, 81)}" for node, it in enumerate(clients)]
    rounds = []
    for _ in range(options.rounds):
        row = {}
        for title, nodes in [("one node", arguments[:1]), (f"{options.nodes} nodes", arguments)]:
            started = time.monotonic()
            subprocess.run([options.lictor, "plan", "-http-addr", clients[0].http, *nodes], check=True,
                           stdout=subprocess.DEVNULL)
            row[f"time of a plan for {title} (ms)"] = (time.monotonic() - started) * 1e3
        rounds.append(row)
    return rounds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--lictor", metavar="PATH", required=True)
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--instances", type=int, default=50_000)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    place = Place()
    try:
        place.setUp()
        show({"lictor": measure(place, options)}, has_ratios=False)
    finally:
        place.doCleanups()


if __name__ == "__main__":
    main()
