#!/usr/bin/env python3
"""Compares HTTP reads at a client agent of lictor and of Consul, and their cost for the servers. It needs wrk."""

import argparse
import contextlib
import json
import re
import subprocess
import tempfile
import time

from clients import Agents, cpu_seconds, register
from cluster import compare

PATHS = ("health/service/web?cached", "catalog/services?cached", "kv/color")
WATCHES = 150
CHANGES = 10


def server_seconds(agents):
    return sum(cpu_seconds(server.process) for server in agents.cluster.servers)


def measure_reads(agents, options):
    client, rows = agents.clients[1], {}
    for path in PATHS:
        before = server_seconds(agents)
        url = f"http://{client.address}:{client.http}/v1/{path}"
        report = subprocess.check_output(["wrk", "-t1", "-c16", f"-d{options.seconds:.0f}s", url], text=True)
        assert "Non-2xx" not in report, report
        count = int(re.search(r"(\d+) requests in", report)[1])
        rows[f"`{path}` (/s)"] = float(re.search(r"Requests/sec:\s+([\d.]+)", report)[1])
        rows[f"servers' CPU time per `{path}` (µs)"] = (server_seconds(agents) - before) * 1e6 / count
    return rows


def measure_watches(agents, _options):
    with contextlib.ExitStack() as stack:
        writer, *watchers = (
            stack.enter_context(contextlib.closing(agents.clients[1].connect(timeout=20))) for _ in range(WATCHES + 1)
        )
        writer.request("GET", f"/v1/{PATHS[0]}")
        response = writer.getresponse()
        response.read()
        before = server_seconds(agents)
        for number in range(CHANGES):
            for watcher in watchers:
                watcher.request("GET", f"/v1/{PATHS[0]}&index={response.getheader('X-Consul-Index')}")
            time.sleep(0.15)
            register(writer, "web", 0, f"10.0.1.{number}")
            for watcher in watchers:
                response = watcher.getresponse()
                assert json.load(response)
        cost = (server_seconds(agents) - before) * 1e3 / CHANGES
    return {f"servers' CPU time per change with {WATCHES} cached watches (ms)": cost}


PARTS = {"reads": measure_reads, "watches": measure_watches}


def measure(binary, parts, options):
    with tempfile.TemporaryDirectory(prefix="client-reads-") as folder, Agents(binary, folder) as agents:
        with contextlib.closing(agents.clients[1].connect(timeout=10)) as connection:
            for number in range(20):
                register(connection, "web", number, f"10.0.0.{number + 1}")
        assert agents.clients[1].takes_write("color")
        return {title: value for part in parts for title, value in PARTS[part](agents, options).items()}


if __name__ == "__main__":
    compare(argparse.ArgumentParser(description=__doc__), PARTS, measure, (None, None), is_shared=True)
