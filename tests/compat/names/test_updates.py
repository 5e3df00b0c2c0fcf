"""RFC 2136 and RFC 8945, as nsupdate and dnspython speak them."""

import concurrent.futures
import re
import socket
import struct
import time
import unittest.mock

import dns.message
import dns.query
import dns.rdata
import dns.tsig

from network import (FIRST, LICTOR, PATIENCE, Place, key_of, leader_of, main, manual, meanwhile, register, send, serial,
                     short, transfer, until, update, with_own_service)

CERTBOT = manual("zones", 'dns_keys "certbot"')
ALL = 'dns_keys "all" { secret = "a2tra2tra2tra2tra2tr" transfer = ["acme.test"] update "acme.test" {} }\n'
KEY, ZONE = key_of(ALL), "acme.test"


def exchange(wire, ip=FIRST):
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(PATIENCE)
        client.sendto(wire, (ip, 8600))
        return client.recv(65535)


def claim(name, address):
    return update(ZONE, KEY, ("absent", name), ("add", name, 60, "A", address))


class Updates(Place):
    def test_prerequisites_changes_and_rights(self):
        server = self.server(LICTOR, 1, CERTBOT + ALL)
        self.sh(server, manual("zones", "nsupdate"))
        self.assertEqual(short(server.dns, "_acme-challenge.www.acme.test", "TXT"), ['"hello"'])
        certbot, add = key_of(CERTBOT), ("add", "new", 60, "A", "192.0.2.9")
        self.assertEqual(send(update(ZONE, KEY, *(("add", "a", 60, "A", f"192.0.2.{it}") for it in (1, 2)))), "NOERROR")
        before = serial(ZONE)
        for code, zone, key, *steps in [
            ("NXDOMAIN", ZONE, KEY, ("present", "www"), add),
            ("YXDOMAIN", ZONE, KEY, ("absent", "A"), add),
            ("NXRRSET", ZONE, KEY, ("present", "a", "TXT"), add),
            ("NXRRSET", ZONE, KEY, ("present", "a", "A", "192.0.2.1"), add),
            ("YXRRSET", ZONE, KEY, ("absent", "a", "A"), add),
            ("NOERROR", ZONE, KEY, ("present", "a", "A", "192.0.2.2", "192.0.2.1")),
            ("NOERROR", ZONE, KEY, ("add", "a", 60, "CNAME", "b")),
            ("NOERROR", ZONE, KEY, ("delete", "@"), ("delete", "@", "NS", "ns.consul.")),
            ("NOTZONE", ZONE, KEY, add, ("add", "a.other.test.", 60, "A", "192.0.2.1")),
            ("NOTAUTH", "other.test", KEY, add),
            ("REFUSED", "consul", KEY, add),
            ("REFUSED", ZONE, None, add),
            ("REFUSED", ZONE, certbot, ("add", "www", 60, "TXT", "x")),
            ("REFUSED", ZONE, certbot, ("add", "_acme-challenge", 60, "A", "192.0.2.1")),
            ("REFUSED", ZONE, KEY, ("add", "*", 60, "NS", "a.")),
            ("REFUSED", ZONE, KEY, ("add", "x", 60, "SSHFP", "1 2 abcd")),
            ("REFUSED", ZONE, KEY, ("add", "x", 60, dns.rdata.GenericRdata(1, 257, b"\0\3a-bv"))),
            ("REFUSED", ZONE, KEY, ("add", "x", 60, "NAPTR", '1 1 u E2U+sip "!^+46.*$!sip:a@b!" .')),
            ("NOERROR", ZONE, KEY, *[("delete", "new")] * 1001),
        ]:
            self.assertEqual(send(update(zone, key, *steps), over=dns.query.tcp), code, steps[:2])
            self.assertEqual(serial(ZONE), before, steps[:2])
        for cause in ["CNAME cannot coexist with", "`other.test.` is not a zone", "`consul.` does not accept updates",
                      "needs a key", "may not change TXT of `www.acme.test.`"]:
            until(lambda: cause in server.log(), cause)
        sound = [("SSHFP", "1 2 " + "ab" * 32), ("CAA", '0 issue "a-b"'), ("MX", "1 a"), ("HTTPS", "1 . alpn=h2")]
        self.assertEqual(send(update(ZONE, KEY, *(("add", "x", 60, *it) for it in sound))), "NOERROR")
        self.assertEqual(send(update(ZONE, KEY, ("delete", "a", "A", "192.0.2.1"))), "NOERROR")
        self.assertEqual(short(server.dns, "a.acme.test"), ["192.0.2.2"])
        self.assertLess(before, serial(ZONE))

    def test_signatures_of_each_algorithm_and_their_faults(self):
        names = ["hmac-sha1", "hmac-sha256", "hmac-sha384", "hmac-sha512"]
        blocks = [f'dns_keys "{name}" {{ algorithm = "{name}" secret = "a2tr" }}\n' for name in names]
        server = with_own_service(self.server(LICTOR, 1, "".join(blocks)))

        def query(key):
            message = dns.message.make_query("consul.service.consul", "A", use_edns=0)
            message.use_tsig(key, algorithm=key.algorithm)
            return message

        for block in blocks:
            self.assertEqual(send(query(key_of(block))), "NOERROR")
        key, sign = key_of(blocks[1]), dns.tsig.HMACTSig.sign
        def cut(length):
            return unittest.mock.patch.object(dns.tsig.HMACTSig, "sign", lambda self: sign(self)[:length])
        for used, patch, codes, cause in [
            (dns.tsig.Key("other", b"kkk"), cut(32), (9, 17), "has no such key"),
            (dns.tsig.Key(key.name, b"kkk", "hmac-md5.sig-alg.reg.int"), cut(32), (9, 17), "the client uses hmac-md5"),
            (dns.tsig.Key(key.name, b"other"), cut(32), (9, 16), "the secrets may differ"),
            (key, unittest.mock.patch("time.time", return_value=time.time() - 4_000), (9, 18), " s behind"),
            (key, cut(16), (9, 22), "the MAC has 16 bytes instead of 32"),
            (key, cut(8), (1, 0), ""),
        ]:
            with patch:
                wire = query(used).to_wire()
            reply = exchange(wire)
            # The server's time follows BADTIME.
            error = struct.unpack("!H", reply[-10:-8] if codes[1] == 18 else reply[-4:-2])[0]
            self.assertEqual((reply[3] & 15, error), codes, cause)
            until(lambda: cause in server.log(), cause)

    def test_one_of_two_wins_and_a_repetition_changes_nothing(self):
        *servers, client = self.cluster(3, of_servers=CERTBOT + ALL)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            for number in range(20):
                codes = pool.map(lambda agent: send(claim(f"n{number}", agent.ip), agent.ip), [*servers, client])
                self.assertEqual(sorted(codes), ["NOERROR"] + ["YXDOMAIN"] * 3)
        wire = claim("once", "192.0.2.1").to_wire()
        self.assertEqual([exchange(wire, agent.ip)[3] for agent in (*servers, client)], [0] * 4)
        self.assertEqual(send(update(ZONE, KEY, ("delete", "once"))), "NOERROR")
        self.assertEqual((exchange(wire)[3], short(servers[0].dns, "once.acme.test")), (0, []))

        # The leader is lost amid updates, and returns.
        leader = leader_of(servers)
        other, numbers = next(it for it in servers if it is not leader), iter(range(10**6))
        def write():
            name = f"w{next(numbers)}"
            return name, send(claim(name, "192.0.2.1"), other.ip)
        with meanwhile(write) as results:
            until(lambda: len(results) > 3, "updates")
            leader.kill()
            seen = len(results)
            until(lambda: [code for _, code in results[seen + 1:]].count("NOERROR") > 3, "updates without it")
        self.assertLessEqual({code for _, code in results}, {"NOERROR", "SERVFAIL"})
        leader.start().ready()
        until(lambda: short(leader.dns, ZONE, "SOA"), "the zone at the server that is back")
        until(lambda: all(transfer(ZONE, KEY, it.ip) == transfer(ZONE, KEY) for it in servers), "equal zones")
        zone = transfer(ZONE, KEY, leader.ip)
        self.assertEqual([name for name, code in results if code == "NOERROR" and not zone.get_node(name)], [])

    def test_a_server_without_a_catalog_denies_no_name_of_a_zone(self):
        server = self.agent(LICTOR, 1, "server = true bootstrap_expect = 3", CERTBOT + ALL).start()
        until(lambda: "Started DNS server" in server.log(), "the server")
        self.assertEqual(send(dns.message.make_query("a.acme.test", "A")), "SERVFAIL")
        self.assertEqual(send(claim("a", "192.0.2.1")), "SERVFAIL")
        self.assertEqual(send(dns.message.make_query("a.other.test", "A")), "REFUSED")

    def test_zones_outlive_a_restart_and_are_part_of_snapshots(self):
        server = self.server(LICTOR, 1, CERTBOT + ALL)
        self.assertEqual(send(claim("saved", "192.0.2.1")), "NOERROR")
        self.sh(server, "lictor snapshot save a.snap")
        self.assertEqual(send(claim("later", "192.0.2.2")), "NOERROR")
        before = transfer(ZONE, KEY), serial(ZONE), serial("consul")
        server.kill()
        server.start().ready()
        until(lambda: short(server.dns, "later.acme.test"), "the zone")
        self.assertEqual(transfer(ZONE, KEY), before[0])
        self.sh(server, "lictor snapshot restore a.snap")
        until(lambda: not short(server.dns, "later.acme.test"), "the restored zone")
        self.assertEqual(short(server.dns, "saved.acme.test"), ["192.0.2.1"])
        self.assertTrue(before[1] < serial(ZONE) and before[2] < serial("consul"))

    def test_an_agent_that_is_no_server_answers_for_the_zones_that_it_names(self):
        zones = [ZONE, "1.10.in-addr.arpa", "_acme-challenge.old.service.consul"]
        named = "".join(f'dns_zones "{zone}" {{}} ' for zone in zones)
        key = ALL.replace('update "acme.test" {}', "".join(f'update "{zone}" {{}} ' for zone in zones))
        of_servers = key + 'dns_zones "other.test" {}'
        server, client = self.cluster(1, named, 'recursors = ["10.0.0.53:5300"]', of_servers=of_servers)
        self.unbound(server, 53, 'access-control: 10.0.0.0/8 allow local-data: "lb.example. 0 A 203.0.113.1" '
                                 'local-data: "copy.acme.test. 0 A 203.0.113.2"')
        until(lambda: short("10.0.0.53:5300", "lb.example"), "the recursor")
        register(server, "a", "192.0.2.80")
        records = [("many", "A", f"192.0.2.{it}") for it in range(1, 6)] + [
            ("*.apps", "CNAME", "many"), ("web", "CNAME", "web.service.consul."), ("out", "CNAME", "lb.example."),
            ("lost", "CNAME", "none"), ("loop", "CNAME", "loop"), ("sub", "NS", "ns.sub"), ("ns.sub", "A", "192.0.2.53"),
            ("far", "CNAME", "a.other.test."), ("below", "CNAME", "x.sub"), ("twice", "CNAME", "web")]
        for zone, added in zip(zones, [records, [("4.3", "PTR", "pc.acme.test.")], [("@", "TXT", "token")]]):
            steps = (("add", name, 60, *data) for name, *data in added)
            self.assertEqual(send(update(zone, KEY, *steps), client.ip), "NOERROR")

        def answer(agent, name, kind="A"):
            reply = dns.query.udp(dns.message.make_query(name, kind), agent.ip, port=8600, timeout=PATIENCE)
            # Each agent has a serial of its own for the catalog's domain.
            sections = (re.sub(r"(?m)^(\S*consul\. .*? SOA).*", r"\1", "\n".join(map(str, part))) for part in reply.sections)
            return reply.flags, [sorted(text.splitlines()) for text in sections]

        def compare():
            names = ["many", "x.apps", "web", "out", "lost", "loop", "x.sub", "none", "apps", "far", "below", "twice"]
            questions = [(f"{name}.{ZONE}", kind) for name in names for kind in ("A", "AAAA", "CNAME")]
            for question in *questions, (ZONE, "SOA"), ("4.3." + zones[1], "PTR"), (zones[2], "TXT"), ("old.service.consul", "A"):
                self.assertEqual(answer(client, *question), answer(server, *question))
        compare()
        self.assertEqual(short(client.dns, "out.acme.test"), ["203.0.113.1", "lb.example."])

        # The last that the agent hears of the alias is that it leads nowhere.
        register(server, "a", "192.0.2.80", "critical")
        until(lambda: short(client.dns, "web.acme.test") == ["web.service.consul."], "the failure")
        register(server, "a", "192.0.2.80")
        until(lambda: client.dig("web.service.consul"), "the recovery")
        server.kill()
        self.assertEqual(short(client.dns, "copy.acme.test"), ["203.0.113.2"])
        self.assertEqual(short(client.dns, "web.acme.test"), ["192.0.2.80", "web.service.consul."])
        for name, kind, code in ("many", "A", "NOERROR"), ("many", "AAAA", "NOERROR"), ("none", "A", "SERVFAIL"):
            self.assertEqual(send(dns.message.make_query(f"{name}.{ZONE}", kind), client.ip), code)
        server.start().ready()
        until(lambda: send(dns.message.make_query("none.acme.test", "A"), client.ip) == "NXDOMAIN", "the server")
        compare()

    def test_the_messages_of_external_dns(self):
        """It reads the zone, and changes 50 names a message, record by record, each with a TXT record that names its owner."""
        block = manual("zones", 'dns_keys "external-dns"')
        server, key, zone = self.server(LICTOR, 1, block), key_of(block), "k8s.test"
        owner = '"heritage=external-dns,external-dns/owner=default"'

        def change(*steps):
            return send(update(zone, key, *steps), over=dns.query.tcp)

        def listed():
            records = transfer(zone, key).iterate_rdatas()
            return {(str(name), it.rdtype.name, str(it)) for name, _, it in records if it.rdtype.name not in ("SOA", "NS")}

        wanted = {(f"s{it}", "A", "192.0.2.1") for it in range(21)}
        wanted |= {("@", "A", "192.0.2.2"), ("s1", "AAAA", "2001:db8::1"), ("*.apps", "CNAME", "lb.example."), ("lb", "CNAME", "s1")}
        wanted |= {(f"owner-{kind.lower()}.{name}".removesuffix(".@"), "TXT", owner) for name, kind, _ in wanted}
        self.assertEqual(change(*(("add", name, 0, *data) for name, *data in wanted)), "NOERROR")
        self.assertEqual(listed(), wanted)
        self.assertEqual(short(server.dns, "shop.apps.k8s.test"), ["lb.example."])

        self.assertEqual(change(("delete", "lb", "CNAME", "s1"), ("add", "lb", 0, "CNAME", "s2")), "NOERROR")
        self.assertEqual(listed() ^ wanted, {("lb", "CNAME", "s1"), ("lb", "CNAME", "s2")})
        self.assertEqual(change(("add", "a-k8s.test.", 0, "TXT", owner)), "NOTZONE")
        self.assertEqual(change(*(("delete", *it) for it in listed())), "NOERROR")
        self.assertEqual(listed(), set())


main()
