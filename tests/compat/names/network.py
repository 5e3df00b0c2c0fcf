"""A network of its own with the addresses of the manual, so that its lines run as they stand; and dnspython as a client."""

import base64
import re
import sys
import unittest
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import dns.tsig
import dns.update
import dns.zone

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "operating"))
from place import LICTOR, Place, leader_of, manual, meanwhile, short, until  # noqa: E402, F401
import isolation  # noqa: E402
import machines  # noqa: E402

FIRST, PATIENCE = "10.0.0.1", machines.PATIENCE


def main():
    assert isolation.isolate(), "the system allows no namespaces"
    isolation.run("ip link set lo up")
    for number in 1, 2, 3, 4, 53, 54, 55, 56:
        isolation.run(f"ip address add 10.0.0.{number}/32 dev lo")
    machines.NETWORK = "10.0.0"
    unittest.main()


def with_own_service(server):
    """Waits for the service `consul`, which the leader registers a moment after the server is ready."""
    until(lambda: server.dig("consul.service.consul"), "the service of the servers")
    return server


def key_of(block):
    """The key of a `dns_keys` block."""
    def stated(word):
        return re.search(word + r'[ =]+"(.*?)"', block + ' algorithm "hmac-sha256"')[1]
    return dns.tsig.Key(stated("dns_keys"), base64.b64decode(stated("secret")), stated("algorithm"))


def update(zone, key, *steps):
    """A step is the name of a method of dnspython's message, and its arguments."""
    message = dns.update.UpdateMessage(zone, keyring=key, keyalgorithm=key and key.algorithm)
    for method, *arguments in steps:
        getattr(message, method)(*arguments)
    return message


def send(message, ip=FIRST, over=dns.query.udp):
    """The code of the reply, whose signature dnspython checks."""
    reply = over(message, ip, port=8600, timeout=PATIENCE)
    assert reply.had_tsig == bool(message.keyring), reply
    return dns.rcode.to_text(reply.rcode())


def transfer(zone, key, ip=FIRST):
    messages = dns.query.xfr(ip, zone, port=8600, keyring=key, keyalgorithm=key and key.algorithm, timeout=PATIENCE)
    return dns.zone.from_xfr(messages)


def serial(zone, ip=FIRST):
    return int(short(f"{ip}:8600", zone, "SOA")[0].split()[2])


def register(agent, node, address, status="passing", **service):
    check = {"CheckID": "alive", "Name": "alive", "Status": status}
    service = {"Service": "web", "Port": 80, **service}
    agent.put("catalog/register", {"Node": node, "Address": address, "Service": service, "Check": check})
