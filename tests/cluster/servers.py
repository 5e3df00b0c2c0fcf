"""Starts, kills, pauses and wipes the servers of one cluster, lictor's or Consul's: both understand the same flags."""

import contextlib
import http.client
import json
import os
import shutil
import signal
import socket
import subprocess
import time

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
LICTOR = os.path.join(ROOT, "target/release/lictor")


class NotReady(Exception):
    """A server or a cluster did not get where it should be in time."""


ASSIGNED_PORTS = set()


def free_ports(count):
    """Returns unused loopback ports. No port is returned twice, because its server may not have started yet."""
    ports = []
    while len(ports) < count:
        with socket.socket() as tcp:
            tcp.bind(("127.0.0.1", 0))
            port = tcp.getsockname()[1]
        if port not in ASSIGNED_PORTS:
            ASSIGNED_PORTS.add(port)
            ports.append(port)
    return ports


def wait_until(is_true, patience, what, pause=0.01):
    """Calls `is_true` until it is, and returns the seconds that this took."""
    begun = time.monotonic()
    while not is_true():
        if time.monotonic() - begun > patience:
            raise NotReady(f"{what}: not within {patience} s")
        time.sleep(pause)
    return time.monotonic() - begun


class Server:
    """One server with a data dir; it keeps its name, address and ports whatever happens to it."""

    def __init__(self, binary, name, address, folder, inside=()):
        self.binary, self.name, self.address, self.inside = binary, name, address, inside
        self.data, self.log = os.path.join(folder, name), os.path.join(folder, f"{name}.log")
        self.http, self.dns, self.rpc, self.serf = free_ports(4)
        self.extra_flags = []
        self.process = None
        self.is_paused = False

    def start(self, expect, join):
        """Starts a server of a cluster of `expect`, or for 0 an agent that is none."""
        flags = {
            "node": self.name, "data-dir": self.data,
            "bind": self.address, "client": self.address, "http-port": self.http, "dns-port": self.dns,
            "server-port": self.rpc, "serf-lan-port": self.serf, "serf-wan-port": -1,
        }
        words = [f"-{name}={value}" for name, value in flags.items()] + [f"-retry-join={address}" for address in join]
        if expect:
            words += ["-server", f"-bootstrap-expect={expect}"]
        os.makedirs(self.data, exist_ok=True)
        with open(self.log, "ab") as log:
            command = [*self.inside, self.binary, "agent", "-retry-interval=1s", *words, *self.extra_flags]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.is_paused = False

    @property
    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        """`kill -9`, and the end of it."""
        if self.process:
            self.process.kill()
            self.process.wait()

    def shut_down(self, patience=30):
        """SIGTERM; a server that does not obey is killed."""
        self.process.terminate()
        try:
            self.process.wait(patience)
        except subprocess.TimeoutExpired:
            self.kill()

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)
        self.is_paused = True

    def resume(self):
        self.process.send_signal(signal.SIGCONT)
        self.is_paused = False

    def wipe(self):
        """Empties the data dir; the folder itself stays, since a file system may be mounted there."""
        for entry in os.scandir(self.data):
            if entry.is_dir(follow_symlinks=False):
                shutil.rmtree(entry.path)
            else:
                os.remove(entry.path)

    def connect(self, timeout):
        return http.client.HTTPConnection(self.address, self.http, timeout=timeout)

    def request(self, method, path, body=None, timeout=10):
        """The status and the body, over a connection of its own."""
        with contextlib.closing(self.connect(timeout)) as connection:
            connection.request(method, path, body)
            answer = connection.getresponse()
            return answer.status, answer.read()

    def takes_write(self, key="ready", timeout=10):
        try:
            return self.request("PUT", f"/v1/kv/{key}", str(time.monotonic()), timeout)[0] == 200
        except (OSError, http.client.HTTPException):
            return False

    def json(self, path, timeout=10):
        """What a path says, or nothing while the server does not answer it."""
        try:
            status, body = self.request("GET", path, timeout=timeout)
            return json.loads(body) if status == 200 else None
        except (OSError, http.client.HTTPException, ValueError):
            return None

    def rss_mib(self):
        with open(f"/proc/{self.process.pid}/status") as status:
            line = next(line for line in status if line.startswith("VmRSS"))
        return int(line.split()[1]) / 1024


class Cluster:
    """Servers that know each other. `addresses` are theirs if not all live on 127.0.0.1, and `inside` is put before the
    command that starts each, as `ip netns exec s1`."""

    def __init__(self, binary, folder, count=3, addresses=None, inside=None):
        names = [f"s{number}" for number in range(1, count + 1)]
        addresses, inside = addresses or ["127.0.0.1"] * count, inside or [()] * count
        self.servers = [Server(binary, *each) for each in
                        zip(names, addresses, [folder] * count, inside, strict=True)]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for server in self.servers:
            server.kill()

    def start(self, server):
        join = [f"{other.address}:{other.serf}" for other in self.servers if other is not server]
        server.start(len(self.servers), join)

    def form(self, patience=90):
        """Starts all, and returns the seconds from the last start until the last server took a write."""
        for server in self.servers:
            self.start(server)
        return wait_until(self.servers[-1].takes_write, patience, "the first write")

    def leader(self):
        """The server that leads, if those that run agree on one."""
        named = {server.json("/v1/status/leader", timeout=2) for server in self.servers
                 if server.is_running and not server.is_paused}
        return next((server for server in self.servers if named == {f"{server.address}:{server.rpc}"}), None)

    def wait_for_leader(self, patience=90):
        wait_until(self.leader, patience, "a leader that all know", pause=0.05)
        return self.leader()

    def is_whole(self):
        """Whether every server runs, votes, and takes writes, and no others are known."""
        if not all(server.is_running for server in self.servers):
            return False
        raft = self.servers[0].json("/v1/operator/raft/configuration") or {"Servers": []}
        voters = {peer["Address"] for peer in raft["Servers"] if peer["Voter"]}
        expected = {f"{server.address}:{server.rpc}" for server in self.servers}
        return voters == expected and self.leader() is not None and all(
            server.takes_write(timeout=2) for server in self.servers)

    def wait_until_whole(self, patience=120):
        return wait_until(self.is_whole, patience, "a whole cluster", pause=0.1)
