"""Tests the manual page `dnssec` with OpenSSL, BIND's tools and unbound, on loopback addresses."""

import os
import re
import socket
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from support import LICTOR, PATIENCE, ROOT, SERVER, Place, address, dig, manual, short, until  # noqa: E402

ZONE = Path(ROOT, "tests/fixtures/dnssec/example.test.zone").read_text()
ALGORITHMS = ["EC -pkeyopt ec_paramgen_curve:P-256", "ed25519"]
SECONDARY = address(53)


class SigningTest(Place):
    def shell(self, script, code=0):
        """Runs commands in the test's directory, and returns their output."""
        ended = subprocess.run(["sh", "-ec", script], cwd=self.folder, text=True, timeout=PATIENCE,
                               stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.assertIn(code, (None, ended.returncode), ended.stdout)
        return ended.stdout

    def documented(self, part):
        return manual("dnssec", part).replace("/etc/lictor", self.folder)

    def configure(self, *, is_rollover=False, key="example.test.key"):
        block = self.documented("next_key_file =" if is_rollover else "{ key_file")
        self.write("conf/a.hcl", block.replace("example.test.key", key))

    def server_with_zone(self, zone, *settings):
        """Returns a server that is not started yet."""
        self.write("zones/example.test.zone", zone)
        self.configure()
        transfers = f'dns_secondaries "{SECONDARY}:5300" {{ transfer = ["example.test"] }}'
        server = self.agent(LICTOR, 1, SERVER.format(1), transfers, *settings)
        server.flags = ["-config-dir", f"{self.folder}/conf"]
        return server

    def delv(self, agent, key, question):
        _, _, _, tag, algorithm, kind, digest = self.shell(f"lictor dnssec ds example.test {key}").split()
        self.write("anchor", f'trust-anchors {{ example.test. static-ds {tag} {algorithm} {kind} "{digest}"; }};')
        return self.shell(f"delv @{agent.ip} -p 8600 -a anchor +root=example.test {question}")

    def verify_transfer(self, server):
        transfer = dig(server.dns, "-b", SECONDARY, "example.test", "AXFR", "+onesoa")
        self.write("transfer", transfer)
        self.assertIn("Zone fully signed", self.shell("dnssec-verify -z -o example.test transfer"))
        return transfer


class Tools(SigningTest):
    def test_bind_tools_accept_both_algorithms(self):
        for number, algorithm in enumerate(ALGORITHMS):
            self.shell(f"openssl genpkey -algorithm {algorithm} -out {number}.key")
        self.shell("cp 0.key example.test.key")
        server = self.server_with_zone(ZONE, 'log_level = "trace"').start().ready()
        for key in "0.key", "1.key":
            self.configure(key=key)
            server.run("reload")
            positive = ["www A", "alias A", "x.y.wild A", "secure DS", "dname DNAME", "case RP", "case NAPTR"]
            positive += ["www NSEC", "x.wild NSEC"]
            negative = ["missing A", "www AAAA", "b.ent A", "x.wild TXT", "insecure DS", "self DS"]
            for question in positive + negative:
                expected = "; fully validated" if question in positive else "; negative response, fully validated"
                self.assertIn(expected, self.delv(server, key, question.replace(" ", ".example.test ")), question)
            transfer = self.verify_transfer(server)
            self.assertRegex(transfer, r"(?i)www.example.test.\s+3600\s+IN\s+RRSIG\s+A ")
            self.assertEqual(self.shell("dnssec-dsfromkey -2 -f transfer example.test").lower(),
                             self.shell(f"lictor dnssec ds example.test {key}").lower())

        # A reload keeps the signatures out of the comparison with the files.
        self.assertNotIn("zone example.test", server.run("reload", "-dry-run"))
        server.run("debug", "-duration", "1s", "-interval", "1s", "-archive=false", "-output", f"{self.folder}/bundle")
        outputs = server.log() + str(server.get("agent/self")) + self.shell("find bundle -type f -exec cat {} +")
        for line in self.shell("grep -hv PRIVATE 0.key 1.key").split():
            self.assertNotIn(line, outputs)

    def test_unusable_keys_name_the_cause(self):
        self.shell("lictor dnssec keygen p256.key; lictor dnssec keygen -algorithm ed25519 ed25519.key")
        for command, cause in [
            ("ecparam -genkey -name prime256v1", "SEC1"),
            ("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:1024", "uses RSA"),
            ("genrsa -traditional 1024", "uses RSA"),
            ("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384", "uses ECDSA P-384"),
            ("genpkey -algorithm ed448", "uses Ed448"),
            ("pkey -in p256.key -aes256 -passout pass:secret", "is encrypted"),
            ("pkey -in p256.key -ec_conv_form compressed", "missing or compressed"),
            ("pkey -in ed25519.key -pubout", "a public key"),
            ("pkey -in p256.key -outform DER", "PEM format"),
        ]:
            self.shell(f"openssl {command} > bad.key")
            self.assertIn(cause, self.shell("lictor dnssec ds example.test bad.key", code=1))

    def test_reload_warns_of_changes_that_break_validators_or_secondaries(self):
        self.shell("lictor dnssec keygen example.test.key; lictor dnssec keygen other.key")
        server = self.server_with_zone(ZONE).start().ready()
        self.shell("cp other.key example.test.key")
        self.assertIn("key_tags", server.run("reload", "-dry-run"))
        server.run("reload")
        until(lambda: "none of its previous keys" in server.log(), "the warning about the key")

        # While the file is broken, the signed version is the last good one.
        self.write("conf/a.hcl", f'zones_dir = "{self.folder}/zones"')
        self.write("zones/example.test.zone", ZONE + "www A nonsense\n")
        server.run("reload", code=1)
        self.assertEqual(len(short(server.dns, "example.test", "DNSKEY")), 1)
        self.write("zones/example.test.zone", ZONE)
        server.run("reload")
        self.assertEqual(short(server.dns, "example.test", "DNSKEY"), [])
        until(lambda: "is no longer signed" in server.log(), "the warning about the serial")

    def test_large_zone_is_signed_after_the_start(self):
        self.shell("lictor dnssec keygen -algorithm ed25519 example.test.key")
        server = self.server_with_zone(ZONE + "$GENERATE 1-5000 host$.example.test. A 192.0.2.1\n").start().ready()
        answers = []
        until(lambda: answers.append(server.dig("host1.example.test")) or answers[-1], "the signed zone")
        self.assertNotIn([], answers)
        self.assertIn("; fully validated", self.delv(server, "example.test.key", "host5000.example.test A"))
        until(lambda: "zone signed" in server.log(), "the log")
        self.assertRegex(server.log(), r"(?s)in the background.*==> ready.*zone signed")

    def test_client_agent_signs_without_servers(self):
        self.shell(self.documented("dnssec keygen"))
        self.write("zones/example.test.zone", ZONE)
        self.configure()
        client = self.agent(LICTOR, 2)
        client.flags = ["-config-dir", f"{self.folder}/conf"]
        client.start()
        until(lambda: client.dig("www.example.test"), "the zone")
        self.assertIn("; fully validated", self.delv(client, "example.test.key", "www.example.test A"))


class Rollover(SigningTest):
    def test_unbound_validates_through_rollovers(self):
        """The agent also serves the signed parent zone. unbound caches each record for a second."""
        def zone(serial, records):
            return f"$TTL 1\n@ SOA ns.test. host {serial} 1h 1h 1d 1\n@ NS ns.test.\n{records}"

        def publish(ds_key):
            """Reloads with a new serial, and waits until unbound's cached keys and DS record have expired."""
            nonlocal serial
            serial += 1
            ds = self.shell(f"lictor dnssec ds example.test {ds_key}")
            self.write("zones/test.zone", zone(serial, f"ns A {server.ip}\nexample NS ns\n{ds}"))
            self.write("zones/example.test.zone", zone(serial, "* A 192.0.2.1\n"))
            if not server.is_running():
                return server.start().ready()
            server.run("reload")

            def is_current():
                # Each name is new, so its fresh signatures are validated with the cached keys.
                response = dig(resolver, "+dnssec", f"n{next(names)}.example.test")
                self.assertRegex(response, r"(?s)status: NOERROR.*flags:[a-z ]* ad[ ;].*192\.0\.2\.1")
                return all(short(resolver, "example.test", kind) == short(server.dns, "example.test", kind)
                           for kind in ("DNSKEY", "DS"))
            until(is_current, "the new keys and DS record at unbound")

        serial, names, resolver = 0, iter(range(1 << 30)), f"{address(54)}:5300"
        self.shell("lictor dnssec keygen parent.key; lictor dnssec keygen example.test.key")
        server = self.server_with_zone("", f'dns_signing "test" {{ key_file = "{self.folder}/parent.key" }}')
        publish("example.test.key")
        anchor = self.shell("lictor dnssec ds test parent.key").strip()
        # Every query of unbound goes to the agent.
        zones = ".", "test", "example.test"
        stubs = "\n".join(f'stub-zone: name: "{name}" stub-addr: {server.ip}@8600' for name in zones)
        conf = self.write("unbound.conf", f"""server:
            interface: {address(54)}@5300
            directory: "{self.folder}" chroot: "" username: "" pidfile: "" use-syslog: no
            do-not-query-localhost: no local-zone: "test." nodefault
            trust-anchor: "{anchor}" trust-anchor-signaling: no harden-algo-downgrade: yes aggressive-nsec: no
            {stubs}""")
        self.spawn(server, "unbound", "-d", "-c", conf)
        until(lambda: short(resolver, "+tries=1", "www.example.test"), "unbound")
        for algorithm in "ecdsa-p256", "ed25519":
            self.shell(f"lictor dnssec keygen -algorithm {algorithm} example.test.next.key")
            self.configure(is_rollover=True)
            publish("example.test.key")
            self.verify_transfer(server)
            publish("example.test.next.key")
            self.shell("mv example.test.next.key example.test.key")
            self.configure()
            publish("example.test.key")
        self.assertIn("; fully validated", self.delv(server, "example.test.key", "www.example.test A"))


class Renewal(SigningTest):
    def test_secondaries_are_notified_of_renewals_and_key_changes(self):
        """The agent's wall clock stands still, except when the test steps it."""
        def set_day(day):
            os.truncate(clock, day * 24 + 12)

        def expect_notify(serial):
            """Acknowledges one NOTIFY, and transfers the zone."""
            message, sender = secondary.recvfrom(512)
            secondary.sendto(message[:2] + b"\xa4\0" + bytes(8), sender)
            self.assertRegex(dig(server.dns, "-b", SECONDARY, "example.test", "AXFR"), rf"SOA.* {serial} ")

        def expect_gauge(seconds):
            pattern = rf"\nlictor_dns_signature_expiry {seconds}\b"
            until(lambda: re.search(pattern, server.ask("GET", "agent/metrics?format=prometheus")[1].decode()), pattern)

        secondary = self.enterContext(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        secondary.bind((SECONDARY, 5300))
        secondary.settimeout(PATIENCE)
        clock = self.write("clock", "")
        set_day(20_000)
        self.shell(f"cc -shared -fPIC -o clock.so {Path(__file__).with_name('clock.c')}")
        self.shell("lictor dnssec keygen example.test.key; lictor dnssec keygen example.test.next.key")
        server = self.server_with_zone(ZONE, 'telemetry { prometheus_retention_time = "10000h" }')
        server.under = ["env", f"LD_PRELOAD={self.folder}/clock.so", f"CLOCK_FILE={clock}"]
        server.start()
        expect_notify(20_000_007)
        server.ready()
        self.configure(is_rollover=True)
        server.run("reload")
        expect_notify(20_000_008)
        self.assertIn("set the file's serial above 8", server.log())

        # Neither an unsignable file nor a missing key stops the renewals.
        self.write("zones/example.test.zone", ZONE + "@ DNSKEY 257 3 15 AQID\n")
        server.run("reload", code=1)
        until(lambda: "already signed" in server.log(), "the error in the log")
        self.shell("rm example.test.key")
        self.assertIn("no such file", server.run("reload", code=1))
        set_day(20_020)
        expect_notify(20_020_007)
        expect_gauge(27 * 43_200)
        self.assertEqual(len(short(server.dns, "example.test", "DNSKEY")), 2)

        # After a restart, a zone that cannot be signed is not served, and the alert fires.
        server.kill()
        self.configure(key="example.test.next.key")
        server.start()
        expect_gauge(0)
        self.assertEqual(short(server.dns, "www.example.test"), [])
