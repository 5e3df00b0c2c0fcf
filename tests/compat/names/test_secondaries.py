"""The page `zones`: transfers. RECORDS says how large the large zone is, DAMAGES how often each record is damaged."""

import os
import random
import socket
import struct
import subprocess
import time
from pathlib import Path

import dns.message
import dns.query
import dns.rdata

from network import (FIRST, LICTOR, Place, isolation, key_of, leader_of, machines, main, manual, register, send, serial,
                     short, transfer, until, update, with_own_service)

PRIMARY = manual("zones", 'dns_keys "secondary"')
KEY = key_of(PRIMARY)
SECONDARIES = [f"10.0.0.{number}:53" for number in (53, 54, 55, 56)]


def record_of(line):
    """The type and the bytes of a line of `records.txt`, as BIND reads it."""
    said = subprocess.run(["named-rrchecker", "-u"], input=f"IN {line}\n", text=True, capture_output=True, check=True)
    _, kind, _, _, *digits = said.stdout.split()
    return int(kind.removeprefix("TYPE")), bytes.fromhex("".join(digits))


def damaged(data):
    changed = {data[:at] + bytes([byte]) + data[at + 1:] for at in range(len(data) + 1) for byte in b"\0\1\2\3\4(+[\\{\x80\xfd"}
    return sorted(changed | {data[:at] for at in range(len(data))})


class Secondaries(Place):
    def start_secondaries(self, agent, zone="consul"):
        """What stands before the manual's lines only says where each program lives."""
        def start(lines, part, name, *flags):
            folder = os.path.dirname(self.write(f"{name}/conf", ""))
            conf = self.write(f"{name}/conf", lines.replace("HERE", folder) + "\n" + manual("zones", part).replace("consul", zone))
            return self.spawn(agent, name, *flags, "-c", conf)

        # unbound cannot choose the address that it transfers from.
        for number in 1, 2, 3:
            route = f"ip route replace table local local 10.0.0.{number} dev lo src"
            isolation.run(f"{route} 10.0.0.54")
            self.addCleanup(isolation.run, f"{route} 10.0.0.{number}")
        return [
            start('options { directory "HERE"; pid-file none; session-keyfile none; listen-on { 10.0.0.53; };'
                  "listen-on-v6 { none; }; recursion no; dnssec-validation no; notify no; }; controls {};",
                  "type secondary", "named", "-g"),
            start('server:\n interface: 10.0.0.54\n access-control: 10.0.0.0/8 allow\n'
                  ' directory: "HERE" chroot: "" username: "" pidfile: "" use-syslog: no module-config: iterator',
                  "auth-zone", "unbound", "-d"),
            start("server:\n  listen: 10.0.0.55\n  rundir: HERE\ndatabase:\n  storage: HERE\n"
                  "template:\n  - id: default\n    storage: HERE", "remote:", "knotd"),
            start('server:\n ip-address: 10.0.0.56\n zonesdir: "HERE"\n username: ""\n pidfile: ""\n database: ""\n'
                  ' xfrdfile: "xfrd"\n xfrdir: "HERE"\n zonelistfile: "list"\nremote-control:\n control-enable: no',
                  "request-xfr", "nsd", "-d"),
        ]

    def all_answer(self, name, expected):
        def addresses(secondary):
            return [line for line in short(secondary, "+time=1", "+tries=1", name) if not line.endswith(".")]
        begun = time.monotonic()
        try:
            for secondary in SECONDARIES:
                until(lambda: addresses(secondary) == expected, f"{name} at {secondary}")
        except Exception as fault:
            raise AssertionError("\n".join([str(fault), *(it.said() for it in self.programs)])) from None
        print(f"{name}: all four after {time.monotonic() - begun:.1f} s")

    def test_four_programs_follow_health_and_outlive_all_agents(self):
        notified = PRIMARY.replace('"10.0.0.53"', '"10.0.0.53", "10.0.0.55", "10.0.0.56"')
        *servers, client = self.cluster(3, of_servers=notified + manual("zones", "dns_secondaries"))
        register(client, "a", "192.0.2.1", Tags=["v1"])
        register(client, "b", "192.0.2.2")
        register(client, "c", "192.0.2.3", Service="db", Address="db.example.com")
        self.assertRegex(self.sh(client, manual("zones", "AXFR -y")), r"web.service.consul.\s+0\s+IN\s+A\s+192.0.2.2")
        self.programs = self.start_secondaries(client)
        self.all_answer("web.service.consul", ["192.0.2.1", "192.0.2.2"])
        register(client, "b", "192.0.2.2", "critical")
        self.all_answer("web.service.consul", ["192.0.2.1"])
        self.all_answer("v1.web.service.dc1.consul", ["192.0.2.1"])

        # BIND's limit on a set, and the loss of the leader.
        leader = leader_of(servers)
        for number in range(101):
            register(client, f"m-{number}", f"198.51.100.{number}", Service="many")
        leader.kill()
        until(lambda: client.ask("PUT", "kv/a", "b")[0] == 200, "a new leader")
        register(client, "b", "192.0.2.2")
        self.all_answer("web.service.consul", ["192.0.2.1", "192.0.2.2"])
        until(lambda: len(short(SECONDARIES[0], "many.service.consul")) == 101, "all instances at BIND")
        until(lambda: any("max-records-per-type" in it.log() for it in servers), "the warning")

        for agent in *servers, client:
            agent.kill()
        self.all_answer("web.service.consul", ["192.0.2.1", "192.0.2.2"])
        for secondary in SECONDARIES:
            self.assertEqual(short(secondary, "_db._tcp.service.consul", "SRV"), ["1 1 80 db.example.com."])
        for agent in *servers, client:
            agent.start()
        until(lambda: client.ask("PUT", "kv/a", "b")[0] == 200, "a leader")
        register(client, "a", "192.0.2.1", "critical")
        self.all_answer("web.service.consul", ["192.0.2.2"])

    def test_the_serial_and_the_zone_follow_what_dns_sees(self):
        server = with_own_service(self.with_files(PRIMARY + "dns_config { a_record_limit = 1 }"))
        register(server, "a", "192.0.2.1")
        register(server, "b", "192.0.2.2", "warning")
        until(lambda: "did not acknowledge NOTIFY" in server.log(), "the first round")
        first = serial("consul")
        server.put("kv/a", "b")
        register(server, "a", "192.0.2.1")
        self.assertEqual(serial("consul"), first)
        self.assertEqual(len(transfer("consul", KEY).find_rdataset("web.service", "A")), 2)

        def records(words):
            return self.sh(server, manual("zones", "AXFR -y").replace("AXFR", f"{words} +noall +answer")).splitlines()
        self.assertEqual(len(records(f"IXFR={first}")), 1)
        self.assertEqual(len(records(f"IXFR={first - 1} +notcp")), 1)
        self.assertEqual(records(f"IXFR={first - 1}"), records("AXFR"))

        self.write("conf/a.hcl", PRIMARY + "dns_config { only_passing = true }")
        server.run("reload")
        until(lambda: serial("consul") > first, "a new serial")
        self.assertEqual(len(transfer("consul", KEY).find_rdataset("web.service", "A")), 1)
        second = serial("consul")
        self.write("conf/a.hcl", PRIMARY + 'dns_config { only_passing = true } dns_zones "web.service.consul" {}')
        server.run("reload")
        until(lambda: serial("consul") > second, "a serial without these names")

    def test_no_zone_goes_out_empty_or_too_large_for_bind(self):
        server = self.server(LICTOR, 1, PRIMARY, machines.ACL)
        with self.assertRaisesRegex(Exception, "SERVFAIL"):
            transfer("consul", KEY)
        until(lambda: "cannot read any node" in server.log(), "the cause")
        server.run("acl", "set-agent-token", "dns", machines.MASTER)
        register(server, "a" * 60, "192.0.2.1")
        for first in range(1, 1_000, 100):
            services = [{"ID": str(port), "Service": "web", "Port": port} for port in range(first, first + 100)]
            server.put("txn", [{"Service": {"Verb": "set", "Node": "a" * 60, "Service": it}} for it in services])
        self.programs = self.start_secondaries(server)[:1]
        until(lambda: short(SECONDARIES[0], "web.service.consul") == ["192.0.2.1"], "BIND")
        until(lambda: "only some instances of `web`" in server.log(), "the warning")
        signed = self.sh(server, manual("zones", "AXFR -y").replace("consul AXFR", "web.service.consul SRV +tcp"))
        self.assertRegex(signed, r"ANSWER: 6\d\d,(?s:.*)TSIG.* NOERROR")

    def test_all_four_take_whatever_an_update_may_add(self):
        keys = [f'dns_keys "k{it}" {{ secret = "a2tra2tra2tra2tra2tr" update "z.example" {{}} }}\n' for it in range(20)]
        rights = (PRIMARY + manual("zones", "dns_secondaries")).replace("consul", "z.example")
        server = self.server(LICTOR, 1, 'dns_zones "z.example" {}', rights, *keys)
        until(lambda: short(server.dns, "z.example", "SOA"), "the zone")
        codes, draw = [], random.Random(1)

        def add(kind, data):
            step = "add", f"r{len(codes)}", 60, dns.rdata.GenericRdata(1, kind, data)
            # Each key has a rate of its own.
            codes.append(send(update("z.example", key_of(keys[len(codes) % len(keys)]), step)))
            return codes[-1]

        for line in Path(__file__).with_name("records.txt").read_text().splitlines():
            kind, data = record_of(line)
            self.assertEqual(add(kind, data), "NOERROR", line)
            others = damaged(data)
            for other in draw.sample(others, min(len(others), int(os.environ.get("DAMAGES", 25)))):
                add(kind, other)
        self.assertEqual(set(codes), {"NOERROR", "FORMERR", "REFUSED"})
        self.programs = self.start_secondaries(server, "z.example")
        self.all_answer("r0.z.example", ["192.0.2.1"])

    def test_bind_takes_the_zone_of_a_datacenter_that_is_called_like_a_kind_of_name(self):
        for number, datacenter in enumerate(["service", "node", "addr", "query"], 1):
            server = with_own_service(self.server(LICTOR, number, PRIMARY, f'datacenter = "{datacenter}"'))
            self.write("zone", transfer("consul", KEY, server.ip).to_text())
            self.assertRegex(self.sh(server, "named-checkzone -i local consul zone"), "OK")
            self.assertRegex(self.read("zone"), r"_tcp .* DNAME")

    def test_only_who_is_named_gets_a_zone(self):
        zone = "@ 60 SOA ns.example. h 1 60 60 60 60\n@ 60 NS ns.example.\n"
        folder = os.path.dirname(self.write("zones/file.test.zone", zone))
        server, client = self.cluster(1, of_servers=PRIMARY + f'zones_dir = "{folder}"')
        for zone, key, ip, code in [("consul", None, FIRST, "REFUSED"), ("file.test", KEY, FIRST, "REFUSED"),
                                    ("other.test", KEY, FIRST, "NOTAUTH"), ("consul", None, client.ip, "NOTIMP")]:
            query = dns.message.make_query(zone, "AXFR")
            if key:
                query.use_tsig(key, algorithm=key.algorithm)
            self.assertEqual(send(query, ip, dns.query.tcp), code, zone)
        until(lambda: "key `secondary.` may not transfer `file.test.`" in server.log(), "the cause")

    def test_readers_that_stall_hold_no_answer_up(self):
        count = int(os.environ.get("RECORDS", 5_000))
        zone = f'@ 60 SOA ns.example. h 1 60 60 60 60\n@ 60 NS ns.example.\n$GENERATE 1-{count} n$ 60 TXT "{"x" * 200}"\n'
        folder = os.path.dirname(self.write("zones/large.test.zone", zone))
        server = self.server(LICTOR, 1, f'zones_dir = "{folder}" {PRIMARY.replace("consul", "large.test")}')
        query = dns.message.make_query("large.test", "AXFR")
        query.use_tsig(KEY, algorithm=KEY.algorithm)
        query = query.to_wire()
        for address in "10.0.0.53", "10.0.0.54":
            reader = self.enterContext(socket.socket())
            reader.bind((address, 0))
            reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1024)
            reader.connect((FIRST, 8600))
            reader.send((struct.pack("!H", len(query)) + query) * 16)
            self.assertTrue(reader.recv(1))
        self.assertEqual(server.dig("m1.node.consul"), [FIRST])
        self.assertEqual(len(transfer("large.test", KEY).nodes), 1 + count)


main()
