#!/usr/bin/env python3
"""Measures the undo of a large deletion, and what the history of keys costs during floods of writes.

    tests/bench/run key-history
"""

import argparse
import base64
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from report import Rows, show

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support import SERVER, Agent, Place, at_rate  # noqa: E402

MIB = 1 << 20


def time_command(server: Agent, *words: str) -> float:
    started = time.monotonic()
    environment = {**os.environ, "CONSUL_HTTP_ADDR": server.http}
    subprocess.run([server.binary, "kv", *words], env=environment, check=True, capture_output=True)
    return time.monotonic() - started


def measure_commands(place: Place, server: Agent, keys: int, has_history: bool) -> Rows:
    value = base64.b64encode(b"x" * 100).decode()
    export = place.write("keys.json", json.dumps([{"key": f"app/{n}", "value": value} for n in range(keys)]))
    rows = {f"import of {keys:,} keys (s)": time_command(server, "import", f"@{export}")}
    since = datetime.now(UTC).isoformat()
    rows["their deletion (s)"] = time_command(server, "delete", "-recurse", "app/")
    if has_history:
        rows["its undo (s)"] = time_command(server, "undo", "-recurse", "-since", since, "app/")
        assert len(server.get("kv/app/?keys")) == keys
        server.must("DELETE", "kv/app/?recurse")
    return rows


def measure_disk_mib(server: Agent) -> float:
    """Includes the second database of a compaction. Files vanish during the scan, so `du` may fail."""
    paths = [str(it) for it in Path(server.data).glob("key-history*")]
    output = subprocess.run(["du", "-ck", os.devnull, *paths], capture_output=True, text=True, check=False).stdout
    return int(output.split()[-2]) / 1024


def measure_flood(server: Agent, title: str, write: Callable[[int], object], count: int) -> Rows:
    sizes: list[float] = []
    with at_rate(10, lambda _: sizes.append(measure_disk_mib(server))):
        for number in range(count):
            write(number)
    status = Path(f"/proc/{server.process.pid}/status").read_text()
    return {
        f"{title}: largest history (MiB)": max(sizes, default=0),
        f"{title}: memory afterwards (MiB)": int(re.findall(r"VmRSS:\s+(\d+)", status)[0]) / 1024,
    }


def measure(place: Place, options: argparse.Namespace, has_history: bool) -> Rows:
    setting = f"key_history {{ enabled = {json.dumps(has_history)} }}"
    server = place.agent(options.lictor, 1 + has_history, SERVER.format(1), setting).start().ready()

    def write_small(number: int) -> None:
        value = base64.b64encode(f"{number:100}".encode()).decode()
        keys = (f"small/{(number * 128 + offset) % 100_000}" for offset in range(128))
        server.put("txn", [{"KV": {"Verb": "set", "Key": key, "Value": value}} for key in keys])

    def write_large(number: int) -> None:
        server.put(f"kv/large/{number % 200}", os.urandom(MIB // 4))

    rows = measure_commands(place, server, options.keys, has_history)
    rows |= measure_flood(server, "values of 100 bytes", write_small, options.mib * 8)
    rows |= measure_flood(server, "values of 256 KiB", write_large, options.mib * 4)
    server.stop()
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--lictor", metavar="PATH", required=True)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--mib", type=int, default=1_000, help="the volume of the large values")
    options = parser.parse_args()
    place = Place()
    try:
        place.setUp()
        columns = {"with the history": True, "without it": False}
        show({title: [measure(place, options, it)] for title, it in columns.items()}, has_ratios=False)
    finally:
        place.doCleanups()


if __name__ == "__main__":
    main()
