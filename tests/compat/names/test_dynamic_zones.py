"""Dynamic zones at servers and client agents: exact record data, large updates, and the import of zone files."""

import os
import re
import subprocess
import unittest.mock
from pathlib import Path

import dns.message
import dns.query
import dns.rdata
import dns.rdatatype
from network import LICTOR, PATIENCE, Place, key_of, main, send, serial, short, until, update

ZONE = "acme.test"
DYNAMIC = f'dns_zones "{ZONE}" {{}}\n'
KEYS = f'dns_keys "all" {{ secret = "a2tra2tra2tra2tra2tr" transfer = ["{ZONE}"] update "{ZONE}" {{}} }}\n'
KEY = key_of(KEYS)
FILE = "$TTL 60\n@ SOA ns host 2099010100 60 60 60 60\n@ NS ns\nns A 192.0.2.1\nwww CNAME Shop.Cloud.test.\n"
SOA, NS, CNAME, PTR, MX, ANY = 6, 2, 5, 12, 15, 255


def wire_of(line):
    """Returns the type and the data of a record in text form, as BIND encodes it."""
    checked = subprocess.run(["named-rrchecker", "-u"], input=f"IN {line}\n", text=True, capture_output=True,
                             check=True)
    _, kind, _, _, *digits = checked.stdout.split()
    return int(kind.removeprefix("TYPE")), bytes.fromhex("".join(digits))


def raw_rdata():
    """Makes dnspython return record data as bytes, except for the types whose names may be compressed."""
    parsed = dns.rdata.get_rdata_class

    def choose(rdclass, rdtype, *more):
        is_parsed = rdtype in (SOA, NS, CNAME, PTR, MX, dns.rdatatype.OPT, dns.rdatatype.TSIG)
        return parsed(rdclass, rdtype, *more) if is_parsed else dns.rdata.GenericRdata

    return unittest.mock.patch("dns.rdata.get_rdata_class", choose)


def data_at(agent, name, kind):
    reply = dns.query.tcp(dns.message.make_query(name, kind), agent.ip, port=8600, timeout=PATIENCE)
    # The NS record is a delegation.
    return [record.to_wire() for records in reply.answer or reply.authority for record in records]


def add_address(name, agent):
    return send(update(ZONE, KEY, ("add", name, 60, "A", "192.0.2.9")), agent.ip)


class DynamicZones(Place):
    def test_every_record_type_is_byte_identical_at_servers_at_clients_and_in_transfers(self):
        server, client = self.cluster(1, DYNAMIC, of_servers=KEYS)
        lines = Path(__file__).with_name("records.txt").read_text().splitlines()
        # The second spelling shares a suffix with the question, which invites compression.
        lines += [mixed for line in lines if (mixed := re.sub(r"(?<= )a\.(b\.)?", "Host.ACME.Test.", line)) != line]
        records = {f"r{number}.{ZONE}.": wire_of(line) for number, line in enumerate(lines)}
        steps = [("add", name, 60, dns.rdata.GenericRdata(1, *record)) for name, record in records.items()]
        self.assertEqual(send(update(ZONE, KEY, *steps), client.ip, dns.query.tcp), "NOERROR")
        with raw_rdata():
            messages = dns.query.xfr(server.ip, ZONE.upper(), port=8600, keyring=KEY, keyalgorithm=KEY.algorithm,
                                     relativize=False, timeout=PATIENCE)
            transferred = {str(it.name).lower(): it[0].to_wire() for message in messages for it in message.answer}
            for line, (name, (kind, data)) in zip(lines, records.items(), strict=True):
                with self.subTest(line):
                    self.assertEqual(transferred[name], data)
                    for agent in server, client:
                        for question in (name, kind), (name.upper(), kind), (name, ANY):
                            self.assertEqual(data_at(agent, *question), [data], (agent.name, question))

    def test_an_update_may_fill_a_message(self):
        server, client = self.cluster(1, DYNAMIC, of_servers=KEYS)
        count = 1_740
        message = update(ZONE, KEY, *(("replace", f"h{number}", 60, "A", "192.0.2.1") for number in range(count)))
        self.assertGreater(len(message.to_wire(max_size=65_535)), 64_000)
        self.assertEqual(send(message, client.ip, dns.query.tcp), "NOERROR")
        self.assertEqual(short(server.dns, f"h{count - 1}.{ZONE}"), ["192.0.2.1"])

    def test_a_zone_file_seeds_the_zone_once(self):
        directory = os.path.dirname(self.write(f"zones/{ZONE}.zone", FILE))
        agents = self.cluster(3, DYNAMIC, f'zones_dir = "{directory}"', of_servers=KEYS)
        *servers, client = agents
        until(lambda: any("Imported a zone file" in server.log() for server in servers), "the import")
        self.assertEqual(add_address("new", client), "NOERROR")
        self.assertEqual(send(update(ZONE, KEY, ("delete", "ns")), client.ip), "NOERROR")

        self.write(f"zones/{ZONE}.zone", FILE + "late A 192.0.2.3\n")
        servers[0].kill()
        servers[0].start().ready()
        for agent in agents:
            agent.run("reload")
            until(lambda agent=agent: "Ignoring a zone file" in agent.log(), "the warning")
        self.assertEqual(add_address("last", client), "NOERROR")
        for agent in agents:
            until(lambda agent=agent: short(agent.dns, f"last.{ZONE}"), "the last update")
            answers = [short(agent.dns, f"{name}.{ZONE}") for name in ("new", "ns", "late")]
            self.assertEqual(answers, [["192.0.2.9"], [], []])
            self.assertEqual(short(agent.dns, f"www.{ZONE}", "CNAME"), ["Shop.Cloud.test."])
            self.assertEqual(serial(ZONE, agent.ip), 2099010104)
        self.assertEqual(sum(server.log().count("Imported a zone file") for server in servers), 1)

    def test_a_reload_imports_a_file_and_so_does_the_restore_of_a_snapshot_without_the_zone(self):
        directory = os.path.dirname(self.write(f"zones/{ZONE}.zone", FILE))
        server = self.with_files("", f'zones_dir = "{directory}"')
        self.sh(server, "lictor snapshot save without.snap")
        self.write("conf/a.hcl", DYNAMIC + KEYS)
        server.run("reload")
        self.assertEqual(add_address("new", server), "NOERROR")
        self.assertEqual(send(update(ZONE, KEY, ("delete", "ns"))), "NOERROR")
        self.sh(server, "lictor snapshot save with.snap")

        def state():
            return [short(server.dns, f"{name}.{ZONE}") for name in ("new", "ns")]

        before = serial(ZONE)
        self.sh(server, "lictor snapshot restore without.snap")
        until(lambda: state() == [[], ["192.0.2.1"]] and before < serial(ZONE), "the second import")
        self.sh(server, "lictor snapshot restore with.snap")
        until(lambda: state() == [["192.0.2.9"], []], "the records of the snapshot")
        self.assertEqual(short(server.dns, f"www.{ZONE}", "CNAME"), ["Shop.Cloud.test."])

        # A zone that was reset while it had no file stays reset through a restart.
        os.remove(f"{directory}/{ZONE}.zone")
        server.run("reload")
        self.sh(server, "lictor snapshot restore without.snap")
        until(lambda: state() == [[], []], "the empty zone")
        server.stop()
        self.write(f"zones/{ZONE}.zone", FILE)
        server.start().ready()
        until(lambda: state() == [[], ["192.0.2.1"]] and before < serial(ZONE), "the third import")

    def test_a_file_that_cannot_be_imported_is_served_and_refuses_updates(self):
        directory = os.path.dirname(self.write(f"zones/{ZONE}.zone", FILE + "old DNAME new\n"))
        server = self.server(LICTOR, 1, DYNAMIC + KEYS, f'zones_dir = "{directory}"')
        until(lambda: "has a record of type DNAME" in server.log(), "the reason")
        self.assertEqual(add_address("new", server), "REFUSED")
        self.assertEqual(short(server.dns, f"ns.{ZONE}"), ["192.0.2.1"])


main()
