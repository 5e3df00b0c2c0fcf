"""Runs the agents of one program at one size for features.py, and sends them requests cheaply."""

import contextlib
import http.client
import itertools
import json
import resource
import socket
import struct
import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support import MASTER, PATIENCE, SERVER, Agent, Place, address, leader_of  # noqa: E402


@dataclass
class Row:
    title: str
    # Takes a number that it has not had before.
    operation: Callable[[int], object]
    # Whether the operation covers the whole input, so that its cost should grow with the size.
    is_bulk: bool = False
    # Returns the number of operations so far, if the agent performs them by itself.
    count: Callable[[], int] | None = None
    # Whether the operation runs a client whose CPU time does not count.
    has_foreign_client: bool = False
    numbers: "itertools.count[int]" = field(default_factory=itertools.count)

    @property
    def subtracts_idle(self) -> bool:
        return self.count is None

    def run(self) -> int:
        """Returns the number of operations that it has covered."""
        before = self.count() if self.count else 0
        self.operation(next(self.numbers))
        return self.count() - before if self.count else 1


class Connection:
    """A persistent connection to the HTTP API."""

    def __init__(self, agent: Agent, token: str = MASTER) -> None:
        self.http, self.token = http.client.HTTPConnection(agent.http, timeout=PATIENCE), token
        # The index of the last response.
        self.index = 0

    def send(self, method: str, path: str, body: object = None) -> None:
        text = body if body is None or isinstance(body, str) else json.dumps(body)
        self.http.request(method, f"/v1/{path}", text, {"X-Consul-Token": self.token})

    def call(self, method: str, path: str, body: object = None) -> bytes:
        self.send(method, path, body)
        response = self.http.getresponse()
        content = response.read()
        assert response.status == 200, (path, response.status, content)
        self.index = int(response.getheader("X-Consul-Index", 0))
        return content

    def get(self, path: str) -> bytes:
        return self.call("GET", path)

    def put(self, path: str, body: object = None) -> Any:
        return json.loads(self.call("PUT", path, body) or "null")

    def transact(self, operations: Iterable[object]) -> None:
        remaining = iter(operations)
        while batch := list(itertools.islice(remaining, 64)):
            self.put("txn", batch)


class FeatureSite(contextlib.ExitStack):
    def __init__(self, binary: str, first_number: int, size: int, is_lictor: bool) -> None:
        super().__init__()
        self.binary, self.first_number, self.size, self.is_lictor = binary, first_number, size, is_lictor
        self.place = Place()
        self.agents: list[Agent] = []

    def __enter__(self) -> Self:
        self.place.setUp()
        self.callback(self.place.doCleanups)
        return self

    def start(self, *settings: str, servers: int = 1) -> Connection:
        """Starts servers that read the directory `conf`, and connects to their leader."""
        numbers = range(self.first_number + 1, self.first_number + 1 + servers)
        common = [SERVER.format(servers), "limits { http_max_conns_per_client = 10000 }"]
        common += [f"retry_join = {json.dumps([address(it) for it in numbers])}"] if servers > 1 else []
        for number in numbers:
            agent = self.place.agent(self.binary, number, *common, *settings)
            agent.flags = ["-config-dir", str(Path(self.place.write("conf/empty.json", "{}")).parent)]
            self.agents.append(agent.start())
        self.agent = leader_of([it.ready() for it in self.agents])
        return self.connect()

    def connect(self, token: str = MASTER) -> Connection:
        connection = Connection(self.agent, token)
        self.callback(connection.http.close)
        return connection

    def put_many(self, path: str, bodies: Iterable[object]) -> list[Any]:
        with ThreadPoolExecutor(16) as pool:
            return list(pool.map(lambda body: self.agent.put(path, body), bodies))

    def watch(self, path: str, token: str = MASTER) -> None:
        """Starts a blocking query, and never reads its response."""
        index = self.agent.ask("GET", path)[2]
        self.connect(token).send("GET", f"{path}{'&' if '?' in path else '?'}index={index}&wait=10m")

    def query(self, name: Callable[[int], str], rcode: int = 0) -> Callable[[int], None]:
        """Returns an operation that asks for A records over UDP."""
        udp = self.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        udp.settimeout(PATIENCE)
        udp.connect((self.agent.ip, 8600))

        def ask(number: int) -> None:
            labels = b"".join(bytes([len(it)]) + it.encode() for it in name(number).split("."))
            udp.send(struct.pack(">6H", number % 65_536, 0x100, 1, 0, 0, 0) + labels + b"\0\0\1\0\1")
            assert udp.recv(4_096)[3] & 15 == rcode, name(number)
        return ask

    def cpu_seconds(self, row: Row) -> float:
        """Returns the CPU time of the agents, and of the commands that have ended."""
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        # This is the result of clock_getcpuclockid(3), which Python lacks.
        clocks = [(~it.process.pid << 3) | 2 for it in self.agents]
        agents = sum(map(time.clock_gettime, clocks))
        return agents if row.has_foreign_client else agents + commands.ru_utime + commands.ru_stime
