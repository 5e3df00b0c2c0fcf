"""The page `zones`: programs that change names."""

import json
import os
import socket
import struct
import unittest.mock

from network import FIRST, LICTOR, Place, main, manual, short, until


class Certificates(Place):
    def setUp(self):
        super().setUp()
        self.server = self.server(LICTOR, 1, manual("zones", 'dns_keys "certbot"'))
        self.sh(self.server, "lictor tls ca create; lictor tls cert create -server")
        files = {"certificate": "dc1-server-consul-0.pem", "privateKey": "dc1-server-consul-0-key.pem"}
        conf = {"listenAddress": "127.0.0.1:14000", **{key: f"{self.folder}/{name}" for key, name in files.items()}}
        authority = f"{self.folder}/consul-agent-ca.pem"
        self.enterContext(unittest.mock.patch.dict(
            os.environ, PEBBLE_VA_NOSLEEP="1", PEBBLE_WFE_NONCEREJECT="0", REQUESTS_CA_BUNDLE=authority,
            LEGO_CA_CERTIFICATES=authority, NO_PROXY="*", no_proxy="*"))
        conf = self.write("pebble.json", json.dumps({"pebble": conf}))
        pebble = self.spawn(self.server, "pebble", "-config", conf, "-dnsserver", self.server.dns)
        until(lambda: "ACME directory available" in pebble.said(), "pebble")

    def assert_issued(self, path):
        self.assertIn("BEGIN CERTIFICATE", self.read(path))
        until(lambda: self.server.log().count("Zone update") == 2, "a line for each update")
        self.assertEqual(short(self.server.dns, "_acme-challenge.www.acme.test", "TXT"), [])

    def test_certbot(self):
        self.write("rfc2136.ini", manual("zones", "dns_rfc2136_server"))
        self.sh(self.server, manual("zones", "certbot certonly").strip() + " --server https://localhost:14000/dir -n"
                " --agree-tos --register-unsafely-without-email --dns-rfc2136-propagation-seconds 0"
                " --config-dir . --work-dir . --logs-dir .")
        self.assert_issued("live/www.acme.test/cert.pem")

    def test_lego(self):
        self.sh(self.server, manual("zones", "lego --email").replace("lego ", "lego -a -s https://localhost:14000/dir "))
        self.assert_issued(".lego/certificates/www.acme.test.crt")


class Leases(Place):
    def test_kea_writes_defends_and_removes_a_name(self):
        settings = manual("zones", 'dns_keys "kea"')
        server = self.server(LICTOR, 1, settings)
        def domain(name):
            return {"ddns-domains": [{"name": name, "key-name": "kea", "dns-servers": [{"ip-address": FIRST, "port": 8600}]}]}
        conf = {"dns-server-timeout": 60_000, "forward-ddns": domain("dyn.test."), "reverse-ddns": domain("1.10.in-addr.arpa."),
                "tsig-keys": [{"name": "kea", "algorithm": "HMAC-SHA256", "secret": settings.split('"')[7]}]}
        self.enterContext(unittest.mock.patch.dict(os.environ, KEA_PIDFILE_DIR=self.folder, KEA_LOCKFILE_DIR="none"))
        kea = self.spawn(server, "kea-dhcp-ddns", "-c", self.write("kea.json", json.dumps({"DhcpDdns": conf})))
        until(lambda: "DHCP_DDNS_STARTED" in kea.said(), "Kea")

        def lease(change, machine, address, event):
            """What Kea's DHCP server sends for a lease."""
            request = json.dumps({
                "change-type": change, "forward-change": True, "reverse-change": True, "fqdn": "pc.dyn.test.",
                "ip-address": address, "dhcid": "000101" + machine * 32, "lease-expires-on": "20990101000000",
                "lease-length": 600, "use-conflict-resolution": True}).encode()
            seen = kea.said().count(event)
            with socket.socket(type=socket.SOCK_DGRAM) as sender:
                sender.sendto(struct.pack("!H", len(request)) + request, ("127.0.0.1", 53001))
            until(lambda: kea.said().count(event) > seen, event)
            return short(server.dns, "pc.dyn.test"), short(server.dns, "-x", address)

        self.assertEqual(lease(0, "AA", "10.1.0.7", "ADD_SUCCEEDED"), (["10.1.0.7"], ["pc.dyn.test."]))
        self.assertEqual(lease(0, "BB", "10.1.0.8", "ADD_FAILED"), (["10.1.0.7"], []))
        self.assertEqual(lease(0, "AA", "10.1.0.9", "ADD_SUCCEEDED"), (["10.1.0.9"], ["pc.dyn.test."]))
        self.assertEqual(lease(1, "AA", "10.1.0.9", "REMOVE_SUCCEEDED"), ([], []))
        self.assertEqual(short(server.dns, "pc.dyn.test", "DHCID"), [])


main()
