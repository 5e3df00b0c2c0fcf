#!/usr/bin/env python3
"""Measures a server that runs 5,000 external TCP checks every 10 s: its CPU use, and its Raft writes at rest.

    LICTOR=target/release/lictor tests/bench/external_checks.py

The reference is an agent that runs the same checks as its own in the same minute.
"""

import os
import socket
import statistics
import sys
import threading
import time
import unittest
from pathlib import Path

from report import show

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support import LICTOR, Place, address, until  # noqa: E402

CHECKS, INTERVAL_SECONDS, ROUNDS = 5_000, 10, 3


def accept_forever(listener):
    while True:
        listener.accept()[0].close()


def cpu_seconds(agent):
    fields = Path(f"/proc/{agent.process.pid}/stat").read_text().split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def last_index(agent):
    return int(agent.get("agent/self")["Stats"]["raft"]["last_log_index"])


class ExternalChecks(Place):
    def test_cost_at_rest(self):
        listener = socket.create_server((address(9), 5432), backlog=4_096)
        threading.Thread(target=accept_forever, args=[listener], daemon=True).start()
        server = self.server(LICTOR, 1, f'external_checks {{ allowed_networks = ["{address(9)}/32"] }}')
        agents = [server, self.server(LICTOR, 2)]
        check = {"TCP": f"{address(9)}:5432", "Interval": f"{INTERVAL_SECONDS}s"}
        for number in range(CHECKS):
            service = {"Name": f"db{number}", "Address": address(9), "Check": check}
            server.put(f"catalog/external/x{number}", service)
            agents[1].put("agent/service/register", service)
        until(lambda: not any(agent.get("health/state/critical") for agent in agents), "passing checks")
        time.sleep(INTERVAL_SECONDS)
        index, rounds = last_index(server), []
        for _ in range(ROUNDS):
            before = {agent: cpu_seconds(agent) for agent in agents}
            time.sleep(INTERVAL_SECONDS)
            rounds.append([(cpu_seconds(agent) - before[agent]) / INTERVAL_SECONDS for agent in agents])
        external, own = map(statistics.median, zip(*rounds, strict=True))
        show({"lictor": [{"CPU with external checks (% of a core)": external * 100,
                          "Raft writes with external checks": last_index(server) - index,
                          "CPU with the agent's own checks (% of a core)": own * 100}]})


if __name__ == "__main__":
    unittest.main()
