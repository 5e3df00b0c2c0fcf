"""Simulates the process of one sequence, applies the events to its instance, and records the observations."""

import asyncio
import contextlib
import json
import re
import socket
import time

from agent import QTYPE_A, QTYPE_SRV, wait_until
from generate import DEFINITION_EVENTS, MAINTENANCE_ENDS, MOVES, PROCESS_STATES, is_in_any_maintenance

PEER_ADDRESS, FIRST_PORT = "127.0.0.9", 7000
SLOW_RESPONSE_S = 3.5
# The gate outlasts the second for which the catalog retains the address of an unhealthy instance.
GATE_TIMEOUT = "1500ms"
CHECK_FIELDS = {
    "quick": {"interval": "2s", "timeout": "1900ms"},
    "slow": {"interval": "2s", "timeout": "5500ms"},
    # In practice, this check runs only when an event makes the agent run it.
    "daily": {"interval": "24h", "timeout": "10s"},
    "ttl": {"ttl": "4s"},
}
OPTION_FIELDS = {
    "defaults": {},
    "thresholds": {"success_before_passing": 3, "failures_before_critical": 2},
    "status": {"status": "passing"},
}


class Instance:
    def __init__(self, sequence, number, server, client):
        self.sequence, self.server, self.client = sequence, server, client
        self.name = f"{sequence.service}-{number}"
        self.address, self.port = f"{client.address.rpartition('.')[0]}.{10 + number}", FIRST_PORT
        self.check_types, self.revision = {f"{self.name}.0": sequence.check}, 0
        self.states, self.listeners, self.checks, self.probes = {}, {}, [], 0
        # The latest port on which the process has answered a probe with success. Each move raises the port.
        self.passed_port = FIRST_PORT
        # The trace has one entry for each event. See `differences.compare_traces`.
        self.trace = []

    async def set_up(self):
        await self.set_state("up")
        status = await self.register()
        assert status in ("200", None), f"the registration of {self.sequence} returns {status}"

    async def add_peer_and_session(self):
        if self.sequence.service in ("pair", "primary"):
            service = {"Service": self.name, "Port": 1}
            service |= {"Priority": 2, "Failback": False} if self.sequence.service == "primary" else {}
            peer = {"Node": "peer", "Address": PEER_ADDRESS, "Service": service}
            assert await self.server.put("catalog/register", peer) == "200"

        async def has_session():
            await self.update_ttl_checks()
            return await self.client.put("session/create", {"Name": self.name, "Checks": [f"{self.name}.0"]}) == "200"

        await wait_until(has_session)

    async def apply(self, event):
        """Returns the HTTP status, or `None` if the event needs no request for this instance."""
        state = self.states[self.port]
        if event == "repair":
            return await self.repair()
        if event in MOVES:
            # The old process keeps its port and its state.
            self.port += 1
        await self.set_state(PROCESS_STATES.get(event, state))
        if event == "change":
            self.revision += 1
        if event in ("add", "add-ttl"):
            check_id = f"{self.name}.{len(self.check_types)}"
            self.check_types[check_id] = self.sequence.check if event == "add" else "ttl"
            if self.sequence.source == "api":
                check = {**self.build_check(check_id), "ID": check_id, "ServiceID": self.name}
                del check["checkid"]
                return await self.client.put("agent/check/register", check)
        if event in DEFINITION_EVENTS:
            return await self.register()
        if event.startswith("maint-"):
            enable = json.dumps(event == "maint-on")
            return await self.client.put(f"agent/service/maintenance/{self.name}?enable={enable}")
        if event.startswith("cluster-maint-"):
            method = "PUT" if event == "cluster-maint-on" else "DELETE"
            return (await self.server.request(method, f"catalog/maintenance?node=client&service={self.name}"))[0]

    async def repair(self):
        await self.apply("maint-on")
        await self.set_state("up")
        results = self.trace[-1]["results"]
        code, _ = await self.client.run_command(f"maint -disable -service {self.name}")
        results["repaired-dns"] = await self.resolve(self.server)
        return code

    async def register(self):
        service = {"name": self.name, "address": self.address, "port": self.port}
        service |= {"priority": 1, "failback": False} if self.sequence.service == "primary" else {}
        service["checks"] = [self.build_check(check_id) for check_id in self.check_types]
        if self.sequence.source == "api":
            return await self.client.put("agent/service/register", service)
        (self.client.directory / f"{self.name}.json").write_text(json.dumps({"service": service}))

    def build_check(self, check_id):
        check = {"check_id": check_id, "name": check_id, **CHECK_FIELDS[self.check_types[check_id]]}
        check |= OPTION_FIELDS[self.sequence.option]
        if "ttl" in check:
            check["ttl"] += f"{self.revision}ms"
        else:
            check["http"] = f"http://{self.address}:{self.port}/{self.revision}"
        return check if self.sequence.source == "file" else {key.replace("_", ""): it for key, it in check.items()}

    async def set_state(self, state):
        self.states[self.port] = state
        if state == "stopped" and self.port in self.listeners:
            self.listeners.pop(self.port).close()
        elif state != "stopped" and self.port not in self.listeners:
            listener = socket.create_server((self.address, self.port))
            self.listeners[self.port] = await asyncio.start_server(self.answer_probe, sock=listener)

    async def answer_probe(self, reader, writer):
        self.probes += 1
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            await reader.readuntil(b"\r\n\r\n")
            await asyncio.sleep(SLOW_RESPONSE_S if self.sequence.check == "slow" else 0)
            port = writer.get_extra_info("sockname")[1]
            state = self.states[port]
            if state == "up":
                self.passed_port = max(self.passed_port, port)
            if state == "hanging":
                await reader.read()
            elif state != "stopped":
                status = "200 OK" if state == "up" else "503 Service Unavailable"
                writer.write(f"HTTP/1.0 {status}\r\nContent-Length: 0\r\n\r\n".encode())

    async def update_ttl_checks(self):
        result = {"up": "pass", "erring": "fail"}.get(self.states[self.port])
        for check_id, check_type in list(self.check_types.items()):
            if result and check_type == "ttl":
                await self.client.put(f"agent/check/{result}/{check_id}?note=reported-{result}")

    async def record_call(self, call, delay_s):
        """Records the result and the duration of an event's request, which may outlast its step."""
        await asyncio.sleep(delay_s)
        step, start = self.trace[-1], time.monotonic()
        try:
            if result := await call:
                step["results"]["call-result"] = result
        finally:
            step["call_s"] = round(time.monotonic() - start, 1)

    async def record_gates(self, call):
        """Runs the commands on which a deploy waits, as soon as the event's request has returned."""
        events, results = self.sequence.events[: len(self.trace)], self.trace[-1]["results"]
        await call
        # The second gate would end a maintenance.
        if "leave" in events or is_in_any_maintenance(events):
            return
        gates = [f"status -check {self.name}", f"maint -disable -wait -timeout {GATE_TIMEOUT} -service {self.name}"]
        outcomes = await asyncio.gather(*(self.run_gate(self.client, it) for it in gates))
        # After other events, the exit codes depend on the random offset of the regular runs.
        if events[-1] in MOVES + MAINTENANCE_ENDS:
            results["gate-status-exit"], results["gate-wait-exit"] = (code for code, _ in outcomes)

    async def run_gate(self, agent, arguments):
        """Runs a command, and records a violation if it passes a port on which no check has passed."""
        step, port, (service, check, option, _, events) = self.trace[-1], self.port, self.sequence
        has_peer = service in ("pair", "primary")
        is_gate = arguments.startswith("maint") or not (has_peer or is_in_any_maintenance(events[: len(self.trace)]))
        # A move does not change a TTL check, and a healthy `status` vouches for the new port.
        is_exempt = check == "ttl" or option == "status"
        code, output = await agent.run_command(arguments)
        if code == "0" and self.passed_port < port and is_gate and not is_exempt:
            step["violations"].append(arguments.replace(self.name, "NAME"))
        return code, output

    async def record_sample(self, checks, sessions):
        self.checks = [it for it in checks if it["ServiceName"] == self.name]
        statuses = {it["CheckID"]: it["Status"] for it in self.checks}
        first, *added = (statuses.pop(check_id, "absent") for check_id in self.check_types)
        self.trace[-1]["samples"].append({
            "dns": await self.resolve(self.server),
            "check": first,
            "added-check": added[-1] if added else "absent",
            "maintenance-check": min(statuses.values(), default="absent"),
            "session": "valid" if any(it["Name"] == self.name for it in sessions) else "ended",
        })
        self.trace[-1]["probes"] += self.probes
        self.probes = 0

    def describe_appearance(self):
        """Returns a value that is equal for instances that differ only in their numbers and passing checks."""
        outputs = {re.sub(r"\d", "", it["Output"] + it["Notes"]) for it in self.checks if it["Status"] != "passing"}
        return self.sequence.service, self.trace[-1]["samples"][-1]["dns"], frozenset(outputs)

    async def record_commands(self):
        results = self.trace[-1]["results"]
        results["client-dns"] = await self.resolve(self.client)
        # With `-check`, the command prints the same table as without it.
        results["status-exit"], table = await self.run_gate(self.server, f"status -check {self.name}")
        has_failure = re.search(r"(?i)refused|no answer|closed|reset|unavailable|TTL expired|reported-fail", table)
        results["status-output"] = "failure" if has_failure else "no-failure"
        if self.sequence.service == "primary":
            arguments = f"failover replaced -node client -service {self.name} -by peer"
            results["replaced-exit"], _ = await self.server.run_command(arguments)

    async def resolve(self, agent):
        """Returns a string such as `instance+peer`, `old-port` or `NXDOMAIN`."""
        rcode, records = await agent.resolve(self.name, QTYPE_A)
        names = {self.address: "instance", PEER_ADDRESS: "peer"}
        if records and self.port != FIRST_PORT:
            _, targets = await agent.resolve(self.name, QTYPE_SRV)
            if any(FIRST_PORT <= int.from_bytes(it[4:6]) < self.port for it in targets):
                names[self.address] = "old-port"
        return "+".join(sorted(names.get(socket.inet_ntoa(it), "unknown") for it in records)) or rcode
