"""Asks for `web.service.consul` in loops, and counts what comes back."""

import socket
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from threading import Event

from machines import run

QUESTION = b"\0\1\1\0\0\1\0\0\0\0\0\0\3web\7service\6consul\0\0\1\0\1"


class Lookups:
    """The outcomes of one loop, and the longest time between two answers, empty ones included."""

    def __init__(self):
        self.outcomes, self.gap_ms = Counter(), 0

    def __str__(self):
        counts = ", ".join(f"{count} {outcome}" for outcome, count in sorted(self.outcomes.items()))
        return f"{counts}; at most {self.gap_ms:.0f} ms between answers"


def datagram(machine):
    """Asks once, and does not try again."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.settimeout(0.05)
        udp.connect((machine.address, 8600))
        udp.send(QUESTION)
        try:
            reply = udp.recv(512)
        except OSError:
            return "failed"
    if reply[3] & 15 not in (0, 3):
        return "failed"
    return "answered" if reply[7] else "empty"


def dig(*machines):
    """Asks as the resolver of libc does: each server in turn, with two attempts."""
    servers = [f"@{machine.address}" for machine in machines]
    said = run("dig", "-p", "8600", "+tries=2", "+time=5", "+nofail", *servers, "web.service.consul", fails=None)
    if "status: NOERROR" not in said and "status: NXDOMAIN" not in said:
        return "failed"
    return "answered" if "ANSWER SECTION" in said else "empty"


def during(action, askers):
    """Runs a loop for each asker during an action; returns the Lookups of each by the asker's name."""
    stop = Event()

    def loop(ask):
        lookups, answered_at = Lookups(), time.monotonic()
        while not stop.wait(0.005):
            outcome, now = ask(), time.monotonic()
            lookups.outcomes[outcome] += 1
            lookups.gap_ms = max(lookups.gap_ms, (now - answered_at) * 1000)
            if outcome != "failed":
                answered_at = now
        return lookups

    with ThreadPoolExecutor(len(askers)) as pool:
        loops = {name: pool.submit(loop, ask) for name, ask in askers.items()}
        try:
            action()
            # The services of an agent that counts as failed leave DNS within about two seconds.
            time.sleep(2.5)
        finally:
            stop.set()
    return {name: loop.result() for name, loop in loops.items()}
