#!/usr/bin/env python3
"""Measures the sync of 10,000 endpoints from a real API server, which .ci/run installs.

    cargo build --release
    LICTOR=$PWD/target/release/lictor tests/bench/kubernetes.py

`REST` is the number of seconds without changes, 310 by default, which includes one periodic list.
"""

import json
import os
import ssl
import statistics
import sys
import time
import unittest
from http.client import HTTPSConnection
from pathlib import Path

from report import show

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "kubernetes"))
from control_plane import ControlPlane, Place  # noqa: E402
from support import LICTOR, wait_until  # noqa: E402

SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"


def build_slice(number, count):
    return {"metadata": {"name": f"s{number}", "labels": {"kubernetes.io/service-name": f"s{number}"}},
            "addressType": "IPv4", "ports": [{"port": 80}],
            "endpoints": [{"addresses": [f"10.1.{number}.{host + 1}"]} for host in range(count)]}


def wait_for(condition):
    return wait_until(condition, 120, "the sync", pause=0.01)


class Benchmark(Place):
    def test_sync(self):
        cluster = ControlPlane(self, 20)
        api = HTTPSConnection(cluster.ip, 6443, context=ssl.create_default_context(cafile=cluster.folder / "root.crt"))
        self.addCleanup(api.close)

        def send(method, path, body):
            api.request(method, path, json.dumps(body), {"Authorization": "Bearer admin"})
            response = api.getresponse()
            self.assertLess(response.status, 300, response.read())

        for number in range(100):
            service = {"metadata": {"name": f"s{number}"}, "spec": {"clusterIP": "None"}}
            send("POST", "/api/v1/namespaces/default/services", service)
            send("POST", SLICES, build_slice(number, 100))
        block, syncs, changes = cluster.block("a", "sync_all = true"), [], []
        for number in range(1, 4):
            started = time.monotonic()
            server = self.server(LICTOR, number, block, "disable_coordinates = true")
            wait_for(lambda it=server: len(it.get("catalog/service/s99-default")) == 100)
            syncs.append(time.monotonic() - started)
        for count in range(99, 78, -1):
            started = time.monotonic()
            send("PUT", f"{SLICES}/s0", build_slice(0, count))
            wait_for(lambda expected=count: len(server.dig("s0-default.service.consul")) == expected)
            changes.append(time.monotonic() - started)

        def read_counters():
            ticks = sum(map(int, Path(f"/proc/{server.process.pid}/stat").read_text().split()[13:15]))
            return int(server.get("agent/self")["Stats"]["raft"]["last_log_index"]), ticks / os.sysconf("SC_CLK_TCK")

        before, seconds = read_counters(), int(os.environ.get("REST", 310))
        time.sleep(seconds)
        writes, cpu = (new - old for new, old in zip(read_counters(), before, strict=True))
        show({"lictor": [{"time from the start until all are registered (s)": statistics.median(syncs),
                          "time from a change until `dig` shows it (ms)": statistics.median(changes) * 1_000,
                          f"Raft writes in {seconds} idle seconds": writes,
                          "idle CPU (% of a core)": cpu / seconds * 100}]})


if __name__ == "__main__":
    unittest.main()
