#!/usr/bin/env python3
"""Compares three servers with three of etcd: key reads, writes, watches and failover.

    cargo build --release
    apt install nghttp2-client
    micromamba create -p target/etcd -c conda-forge etcd
    tests/bench/etcd.py --etcd target/etcd/bin/etcd

Both have default settings and take turns; the table shows medians. h2load measures the rates for one key at the leader,
with one request at a time per connection: HTTP/1.1 for lictor, gRPC for etcd. Failover uses etcd's JSON gateway.

Watches also use each server's native protocol, with one connection per watch. The client does the same work for both:
it sends an encoded write on an open connection, and reads each socket until the new value appears. It parses nothing.
"""

import argparse
import base64
import contextlib
import http.client
import json
import re
import secrets
import select
import socket
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from cluster import LICTOR, Cluster, wait_until
from report import show

VALUE = b"x" * 100
WATCHERS = 150
# The frame types and flags of HTTP/2.
DATA, HEADERS, SETTINGS = 0, 1, 4
END_STREAM, END_HEADERS = 1, 4


class Lictor(Cluster):
    # The path, body and h2load flags of each request.
    REQUESTS = {
        "writes": ("/v1/kv/k", VALUE, ["--h1", "-H", ":method: PUT"]),
        "linearizable reads": ("/v1/kv/k?consistent", None, ["--h1"]),
        "stale reads": ("/v1/kv/k?stale", None, ["--h1"]),
    }
    PREFACE = b""

    def write(self, server, timeout=10):
        return server.takes_write("k", timeout)

    def encode_watch(self, server) -> bytes:
        index = server.json("/v1/kv/k")[0]["ModifyIndex"]
        return b"GET /v1/kv/k?index=%d HTTP/1.1\r\nHost: localhost\r\n\r\n" % index

    def encode_write(self, value: bytes) -> tuple[bytes, bytes]:
        """Returns the request, and the value in the encoding that a watch receives."""
        request = b"PUT /v1/kv/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%b" % (len(value), value)
        return request, base64.b64encode(value)


def encode_frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Encodes an HTTP/2 frame (RFC 9113 §4.1)."""
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def encode_call(method: str, message: bytes, flags: int) -> bytes:
    """Encodes the first gRPC call of a connection, with literal headers (RFC 7541 §6.2.2)."""
    headers = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.{method}", ":authority": "localhost",
               "content-type": "application/grpc", "te": "trailers"}
    block = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in headers.items()).encode()
    body = len(message).to_bytes(5) + message
    return encode_frame(HEADERS, END_HEADERS, 1, block) + encode_frame(DATA, flags, 1, body)


def grpc_request(method, message):
    flags = ["-H", "content-type: application/grpc", "-H", "te: trailers"]
    return f"/etcdserverpb.KV/{method}", len(message).to_bytes(5) + message, flags


def call_gateway(server, path, body, timeout=10):
    with contextlib.suppress(OSError, http.client.HTTPException):
        status, response = server.request("POST", f"/v3/{path}", json.dumps(body), timeout)
        return json.loads(response) if status == 200 else None


class Etcd(Cluster):
    # Protobuf fields: 1 is the key, 2 the value, and 7 `serializable`.
    REQUESTS = {
        "writes": grpc_request("Put", b"\x0a\x01k\x12" + bytes([len(VALUE)]) + VALUE),
        "linearizable reads": grpc_request("Range", b"\x0a\x01k"),
        "stale reads": grpc_request("Range", b"\x0a\x01k\x38\x01"),
    }
    KEY = base64.b64encode(b"k").decode()
    PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + encode_frame(SETTINGS, 0, 0)

    def start(self, server):
        client, peer = (f"http://{server.address}:{port}" for port in (server.http, server.rpc))
        flags = {
            "name": server.name, "data-dir": server.data, "listen-client-urls": client, "advertise-client-urls": client,
            "listen-peer-urls": peer, "initial-advertise-peer-urls": peer,
            "initial-cluster": ",".join(f"{it.name}=http://{it.address}:{it.rpc}" for it in self.servers),
        }
        command = [server.binary, *(f"--{name}={value}" for name, value in flags.items())]
        server.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def leader(self):
        for server in self.servers:
            status = call_gateway(server, "maintenance/status", {})
            if status and status.get("leader") == status["header"]["member_id"]:
                return server
        return None

    def is_whole(self):
        return all(self.write(server, 1) for server in self.servers)

    def write(self, server, timeout=10):
        return call_gateway(server, "kv/put", {"key": self.KEY, "value": self.KEY}, timeout)

    def encode_watch(self, _) -> bytes:
        return encode_call("Watch/Watch", b"\x0a\x03\x0a\x01k", 0)

    def encode_write(self, value: bytes) -> tuple[bytes, bytes]:
        return encode_call("KV/Put", b"\x0a\x01k\x12" + bytes([len(value)]) + value, END_STREAM), value


def measure_rate(server, request, connections, seconds):
    path, body, flags = request
    command = ["h2load", f"-c{connections}", f"-D{seconds}", *flags, f"http://{server.address}:{server.http}{path}"]
    if body:
        file = Path(server.data).with_name("body")
        file.write_bytes(body)
        command += ["-d", file]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    # A gRPC error has the status 200, but no body.
    if " 0 failed" not in output or "(0) data" in output:
        raise RuntimeError(output)
    return float(re.findall(r"([\d.]+) req/s", output)[0])


def measure_wakeup(cluster, leader):
    watch = cluster.encode_watch(leader)
    write, value = cluster.encode_write(secrets.token_hex(16).encode())
    with contextlib.ExitStack() as stack:
        writer, *watchers = (stack.enter_context(socket.create_connection((leader.address, leader.http), 10))
                             for _ in range(1 + WATCHERS))
        writer.sendall(cluster.PREFACE)
        for watcher in watchers:
            watcher.sendall(cluster.PREFACE + watch)
        time.sleep(0.2)
        # etcd confirms each watch, and reading that is not part of the measurement.
        for watcher in select.select(watchers, [], [], 0)[0]:
            watcher.recv(4_096)
        started = time.perf_counter()
        writer.sendall(write)
        for watcher in watchers:
            received = b""
            while value not in received:
                chunk = watcher.recv(4_096)
                assert chunk, "the server closed a watch"
                received += chunk
        return (time.perf_counter() - started) * 1_000


def measure(cluster, seconds):
    for server in cluster.servers:
        cluster.start(server)
    cluster.wait_until_whole()
    leader, rows = cluster.wait_for_leader(), {}
    for name, request in cluster.REQUESTS.items():
        for connections in (1, 16, 128) if name == "writes" else (16,):
            title = f"{name}, {connections} connection{'s' * (connections > 1)} (/s)"
            rows[title] = measure_rate(leader, request, connections, seconds)
    wakeups = [measure_wakeup(cluster, leader) for _ in range(7)]
    rows[f"write seen by {WATCHERS} watches (ms)"] = statistics.median(wakeups)
    survivor = next(server for server in cluster.servers if server is not leader)
    leader.kill()
    # etcd drops a write that was sent to the dead leader, so a long timeout would measure only that timeout.
    rows["failover (ms)"] = wait_until(lambda: cluster.write(survivor, 0.1), 60, "a write") * 1_000
    return rows


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--lictor", metavar="PATH", default=LICTOR)
    parser.add_argument("--etcd", metavar="PATH", required=True)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=1, help="time of one rate measurement")
    options = parser.parse_args()
    rounds = {"lictor": [], "etcd": []}
    for _ in range(options.rounds):
        for (name, results), kind in zip(rounds.items(), (Lictor, Etcd), strict=True):
            with tempfile.TemporaryDirectory(prefix="etcd-") as path, kind(getattr(options, name), path) as cluster:
                results.append(measure(cluster, options.seconds))
    show(rounds)


if __name__ == "__main__":
    main()
