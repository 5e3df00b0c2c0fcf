"""Runs one agent, and calls it through HTTP, DNS and the command line."""

import asyncio
import contextlib
import json
import re
import socket
import struct
import subprocess
from pathlib import Path

QTYPE_A, QTYPE_SRV = 1, 33
CONFIG = """
disable_update_check = true
# Rare heartbeats halve the CPU time of an idle server.
performance { raft_multiplier = 10 }
dns_config { fail_open { "fail-open*" = 0 } }
"""


class Agent:
    def __init__(self, binary, address, directory, flags):
        self.binary, self.address, self.flags = binary, address, flags
        self.directory = Path(directory, address)
        self.directory.mkdir()
        (self.directory / "agent.hcl").write_text(CONFIG)

    async def start(self):
        """Returns when the agent has a leader."""
        command = [self.binary, "agent", "-bind", self.address, "-client", self.address, "-log-level", "error"]
        command += ["-data-dir", f"{self.directory}.data", "-config-dir", self.directory, *self.flags]
        self.process = await asyncio.create_subprocess_exec(*command, stdout=2)

        async def has_leader():
            assert self.process.returncode is None, f"{self.binary} has exited"
            return await self.get("status/leader")

        await wait_until(has_leader)

    async def apply(self, event):
        """Applies an agent-wide event, and returns its HTTP status or the agent's exit code."""
        if event == "reload":
            return await self.put("agent/reload")
        (self.process.kill if event == "crash" else self.process.terminate)()
        # The minimum duration lets the agents of both binaries return at the same time.
        code, _ = await asyncio.gather(self.process.wait(), asyncio.sleep(1))
        if event != "leave":
            await self.start()
        return str(code)

    async def get(self, path):
        status, body = await self.request("GET", path)
        return json.loads(body) if status == "200" else None

    async def put(self, path, body=None):
        return (await self.request("PUT", path, body))[0]

    async def request(self, method, path, body=None):
        data = json.dumps(body) if body else ""
        with contextlib.suppress(OSError):
            reader, writer = await asyncio.open_connection(self.address, 8500)
            with contextlib.closing(writer):
                head = f"{method} /v1/{path} HTTP/1.0\r\nHost: {self.address}\r\nContent-Length: {len(data)}"
                writer.write(f"{head}\r\n\r\n{data}".encode())
                if response := (await reader.read()).decode():
                    return response.split(maxsplit=2)[1], response.partition("\r\n\r\n")[2]
        return "no-response", ""

    async def resolve(self, service, qtype):
        """Returns the response code, and the data of the answer records."""
        query = struct.pack("!6HB", 1, 0, 1, 0, 0, 0, len(service)) + service.encode()
        query += b"\7service\6consul\0" + struct.pack("!2H", qtype, 1)
        try:
            with socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as client:
                client.connect((self.address, 8600))
                client.send(query)
                async with asyncio.timeout(5):
                    response = await asyncio.get_running_loop().sock_recv(client, 4096)
        except OSError:
            return "no-response", []
        records, offset, rcode = [], len(query), response[3] & 15
        for _ in range(response[7]):
            # The owner name ends with the root label or with a compression pointer (RFC 1035 §4.1.4).
            start = offset + re.search(rb"(?s)\0|[\xc0-\xff].", response[offset:]).end() + 10
            offset = start + int.from_bytes(response[start - 2 : start])
            records.append(response[start:offset])
        return {0: "NODATA", 2: "SERVFAIL", 3: "NXDOMAIN"}.get(rcode, f"rcode-{rcode}"), records

    async def run_command(self, arguments):
        """Returns the exit code and the output."""
        process = await asyncio.create_subprocess_exec(
            self.binary, *arguments.split(), env={"CONSUL_HTTP_ADDR": f"{self.address}:8500"},
            stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
        )
        output, _ = await asyncio.wait_for(process.communicate(), 60)
        return str(process.returncode), output.decode()


async def wait_until(condition):
    for _ in range(150):
        if await condition():
            return
        await asyncio.sleep(0.2)
    raise TimeoutError(f"{condition.__name__} is still false after 30 s")
