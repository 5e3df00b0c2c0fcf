#!/usr/bin/env python3
"""Measures key reads and writes through the client agent of a single server. It needs wrk.

With one server, neither program gains from the server that its agent happens to choose.
"""

import argparse
import re
import subprocess
import tempfile
from pathlib import Path

from clients import Server
from cluster import Cluster, compare, wait_until
from report import Rows

# The arguments of `wrk.format`, in Lua. `n` counts the requests.
PARTS = {"reads": '"GET", "/v1/kv/color"', "writes": '"PUT", "/v1/kv/k/" .. n % 1000, nil, string.rep("x", 64)'}


def measure(binary: str, parts: list[str], options: argparse.Namespace) -> Rows:
    with tempfile.TemporaryDirectory(prefix="relay-") as directory, Cluster(binary, directory, 1) as cluster:
        cluster.form()
        client, script, rows = Server(binary, "c1", "127.0.0.1", directory), Path(directory, "requests.lua"), {}
        client.start(0, [f"{server.address}:{server.serf}" for server in cluster.servers])
        try:
            wait_until(lambda: client.takes_write("color"), 60, "the first write")
            for part in parts:
                script.write_text(f"n = 0 function request() n = n + 1 return wrk.format({PARTS[part]}) end")
                for count, label in [(1, "1 connection"), (16, "16 connections")]:
                    command = ["wrk", "-t1", f"-c{count}", f"-d{options.seconds:.0f}s", "-s", str(script)]
                    report = subprocess.check_output([*command, f"http://{client.address}:{client.http}"], text=True)
                    assert "Non-2xx" not in report, report
                    rows[f"{part}, {label} (/s)"] = float(re.findall(r"Requests/sec:\s+([\d.]+)", report)[0])
        finally:
            client.kill()
        return rows


if __name__ == "__main__":
    compare(argparse.ArgumentParser(description=__doc__), PARTS, measure, (None, None), is_shared=True)
