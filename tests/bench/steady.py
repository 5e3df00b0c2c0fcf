#!/usr/bin/env python3
"""Measures the memory and disk use of a cluster while services and sessions are created and removed.

    tests/bench/run steady --length full
"""

import argparse
import contextlib
import json
import re
import sys
import tempfile
import time
from pathlib import Path

from clients import Agents, Server, ask
from report import format_number, print_table

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support import at_rate  # noqa: E402

LIVE_SERVICES = 50


def run_cycle(writer: Server, reader: Server, number: int) -> None:
    """Replaces the oldest service, and takes a lock with a new session while the other agent watches its key."""
    def put(path: str, **fields: object) -> bytes:
        status, body = writer.request("PUT", f"/v1/{path}", json.dumps(fields))
        assert status == 200, (path, status, body)
        return body

    put("agent/service/register", Name=f"s{number}", Check={"TTL": "1m", "Status": "passing"})
    if number >= LIVE_SERVICES:
        put(f"agent/service/deregister/s{number - LIVE_SERVICES}")
    session, key = json.loads(put("session/create", TTL="30s", Behavior="delete"))["ID"], f"kv/locks/{number}"
    put(f"{key}?acquire={session}")
    with contextlib.closing(reader.connect(10)) as watch:
        watch.request("GET", f"/v1/{key}?index={reader.json(f'/v1/{key}')[0]['ModifyIndex']}")
        ask(reader, f"s{number}")
        put(f"session/destroy/{session}")
        assert watch.getresponse().status == 404


def anonymous_mib(agent: Server) -> float:
    return int(re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{agent.process.pid}/status").read_text())[0]) / 1024


def disk_mib(agent: Server) -> float:
    blocks = 0
    for path in Path(agent.data).rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            blocks += path.stat().st_blocks
    return blocks / 2048


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--lictor", metavar="PATH", required=True)
    parser.add_argument("--seconds", type=int, default=3_600)
    parser.add_argument("--rate", type=float, default=8, help="services and sessions per second")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="steady-") as directory, Agents(options.lictor, directory) as agents:
        leader, samples = agents.cluster.wait_for_leader(), []
        with at_rate(options.rate, lambda number: run_cycle(*agents.clients, number)) as cycles:
            for _ in range(options.seconds):
                time.sleep(1)
                client_mib = max(map(anonymous_mib, agents.clients))
                samples.append((len(cycles), anonymous_mib(leader), disk_mib(leader), client_mib))
    rows = {f"after {at:,} s": samples[at - 1] for at in (len(samples) // 6, len(samples) // 2, len(samples)) if at}
    for name, pick in [("minimum", min), ("maximum", max)]:
        rows[f"{name} in the second half"] = map(pick, zip(*samples[len(samples) // 2:], strict=True))
    print_table(["", "services created", "leader's `RssAnon`", "leader's data dir", "client agent's `RssAnon`"],
                ([title, *map(format_number, values)] for title, values in rows.items()))


if __name__ == "__main__":
    main()
