#!/usr/bin/env python3
"""How time, memory and disk grow with the catalog: lictor and, where it is given, a real Consul, as servers on disk.

    cargo build --release
    tests/bench/scale.py [--consul PATH] [--sizes 1 10 100] [--rest 60]

Size 1 is 10,000 keys of 200 random bytes and 1,000 instances of 10 services. Each server is filled, rests, and is started
again; then a second client writes one key over and over while a snapshot is taken, all keys are deleted at once, and the
snapshot is restored: the longest of its writes is what the table shows. At the end all keys are deleted again and the
server rests once more.

With `--soak MINUTES` four clients write, read and delete keys, register, and ask DNS for so long instead; then everything
is deleted, and memory and disk are shown after a rest, and memory after a start.
"""

import argparse
import base64
import contextlib
import json
import os
import shutil
import sys
import tempfile
import threading
import time
from random import Random

from agent import ROOT, Agent
from report import show

KEYS, INSTANCES, BATCH = 10_000, 1_000, 64


class Server:
    """A server with a data dir that it can be started on again."""

    def __init__(self, binary, folder):
        self.binary, self.folder = binary, folder
        self.start()

    def start(self):
        options = ["-server", "-bootstrap-expect", "1", "-bind", "127.0.0.1", "-data-dir", self.folder]
        self.agent = Agent(self.binary, options, patience=300)

    def request(self, method, path, body=None):
        status, answer = self.agent.request(method, path, body, timeout=600)
        assert status == 200, (method, path, status, answer[:200])
        return answer

    def transact(self, operations):
        for first in range(0, len(operations), BATCH):
            self.request("PUT", "/v1/txn", json.dumps(operations[first:first + BATCH]))

    def fill(self, size):
        for first in range(0, KEYS * size, 6400):
            numbers = range(first, min(first + 6400, KEYS * size))
            self.transact([{"KV": {"Verb": "set", "Key": f"big/{number:08}",
                                   "Value": base64.b64encode(os.urandom(200)).decode()}} for number in numbers])
        for first in range(0, INSTANCES * size, 100):
            node = f"node-{first // 100}"
            self.transact([{"Node": {"Verb": "set", "Node": {"Node": node, "Address": "10.0.0.1"}}}])
            self.transact([{"Service": {"Verb": "set", "Node": node, "Service": {
                "ID": f"web-{number}", "Service": f"web-{number % 10}", "Port": 80, "Tags": ["v1"]}}}
                for number in range(first, first + 100)])

    def disk_mib(self):
        blocks = 0
        for folder, _, names in os.walk(self.folder):
            for name in names:
                # A server removes files at any time.
                with contextlib.suppress(FileNotFoundError):
                    blocks += os.stat(os.path.join(folder, name)).st_blocks
        return blocks * 512 / 1024 / 1024

    def longest_wait_ms(self, work):
        """The longest that a client waits for one write while `work` runs, and how long that takes."""
        waits, is_done = [], threading.Event()

        def write():
            while not is_done.is_set():
                begun = time.perf_counter()
                # Consul fails a write that a restore interrupts, so the wait includes one retry.
                if self.agent.request("PUT", "/v1/kv/other", str(begun), timeout=600)[0] != 200:
                    self.request("PUT", "/v1/kv/other", str(begun))
                waits.append((time.perf_counter() - begun) * 1000)
                time.sleep(0.01)

        writer = threading.Thread(target=write)
        writer.start()
        time.sleep(0.5)
        begun = time.perf_counter()
        result = work()
        took = time.perf_counter() - begun
        time.sleep(2)
        is_done.set()
        writer.join()
        return result, max(waits), took


def measure(binary, size, rest):
    rows = {}
    with tempfile.TemporaryDirectory(prefix="scale-") as folder:
        server = Server(binary, folder)
        try:
            begun = time.perf_counter()
            server.fill(size)
            rows["filled in (s)"] = time.perf_counter() - begun
            time.sleep(rest)
            rows["memory at rest (MiB)"] = server.agent.rss_mib()
            rows["disk at rest (MiB)"] = server.disk_mib()
            server.agent.shut_down()
            server.start()
            rows["start (ms)"] = server.agent.ready_ms
            time.sleep(3)
            rows["memory after a start (MiB)"] = server.agent.rss_mib()
            delete = lambda: server.request("DELETE", "/v1/kv/big/?recurse")
            saved, wait, took = server.longest_wait_ms(lambda: server.request("GET", "/v1/snapshot"))
            rows["snapshot (s)"], rows["snapshot: longest write (ms)"] = took, wait
            _, wait, took = server.longest_wait_ms(delete)
            rows["deletion of all keys (s)"], rows["deletion of all keys: longest write (ms)"] = took, wait
            _, wait, took = server.longest_wait_ms(lambda: server.request("PUT", "/v1/snapshot", saved))
            rows["restore (s)"], rows["restore: longest write (ms)"] = took, wait
            delete()
            time.sleep(rest)
            rows["memory without the keys (MiB)"] = server.agent.rss_mib()
            rows["disk without the keys (MiB)"] = server.disk_mib()
            server.agent.shut_down()
            server.start()
            time.sleep(3)
            rows["memory after a start without the keys (MiB)"] = server.agent.rss_mib()
        finally:
            server.agent.stop()
    return rows


def soak(binary, minutes, rest):
    rows = {}
    with tempfile.TemporaryDirectory(prefix="soak-") as folder:
        server = Server(binary, folder)
        try:
            end = time.monotonic() + minutes * 60
            counts = [0] * 4

            def client(number):
                random = Random(number)
                while time.monotonic() < end:
                    key = f"/v1/kv/soak/{number}/{random.randrange(5_000)}"
                    server.request("PUT", key, random.randbytes(random.randrange(2_000)))
                    server.request("PUT", key, "short")
                    server.request("GET", f"/v1/kv/soak/{number}/?keys&separator=/")
                    if random.random() < 0.3:
                        server.request("DELETE", key)
                    name = f"soak-{number}-{random.randrange(200)}"
                    server.request("PUT", "/v1/agent/service/register", json.dumps({"Name": name, "Port": 80}))
                    server.agent.ask(f"{name}.service.consul")
                    if random.random() < 0.5:
                        server.request("PUT", f"/v1/agent/service/deregister/{name}")
                    counts[number] += 1

            clients = [threading.Thread(target=client, args=(number,)) for number in range(4)]
            for thread in clients:
                thread.start()
            peak = 0
            while any(thread.is_alive() for thread in clients):
                peak = max(peak, server.disk_mib())
                time.sleep(1)
            rows["rounds of all clients"] = sum(counts)
            rows["memory under load (MiB)"] = server.agent.rss_mib()
            rows["disk at most (MiB)"] = peak
            server.request("DELETE", "/v1/kv/?recurse")
            for name in json.loads(server.request("GET", "/v1/agent/services")):
                server.request("PUT", f"/v1/agent/service/deregister/{name}")
            time.sleep(rest)
            rows["memory after everything was deleted (MiB)"] = server.agent.rss_mib()
            rows["disk after everything was deleted (MiB)"] = server.disk_mib()
            server.agent.shut_down()
            server.start()
            time.sleep(3)
            rows["memory after a start (MiB)"] = server.agent.rss_mib()
        finally:
            server.agent.stop()
    return rows


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--lictor", default=os.path.join(ROOT, "target/release/lictor"))
    parser.add_argument("--consul", default=shutil.which("consul"))
    parser.add_argument("--sizes", type=int, nargs="+", default=[1, 10, 100])
    parser.add_argument("--rest", type=float, default=60, help="seconds of rest before memory and disk are read")
    parser.add_argument("--soak", type=float, metavar="MINUTES")
    options = parser.parse_args()
    if not os.path.exists(options.lictor):
        sys.exit("build it first: cargo build --release")
    binaries = {"lictor": options.lictor} | ({"Consul": options.consul} if options.consul else {})
    if options.soak:
        columns = {name: soak(binary, options.soak, options.rest) for name, binary in binaries.items()}
    else:
        columns = {f"{name} {size}x" if options.sizes[1:] else name: measure(binary, size, options.rest)
                   for size in options.sizes for name, binary in binaries.items()}
    show({name: [rows] for name, rows in columns.items()}, has_ratios=False)


if __name__ == "__main__":
    main()
