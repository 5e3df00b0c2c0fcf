"""The page `encrypted-dns`, and browsing by the page `dns-names`."""

import base64
import http.client
import json
import os
import re
import socket
import ssl
import unittest.mock

import dns.message

from network import FIRST, LICTOR, Place, isolation, machines, main, manual, register, short, until, with_own_service

KDIG = f"kdig @{FIRST} +tls-ca=consul-agent-ca.pem +retry=0 +timeout=20"


class Encrypted(Place):
    def start(self, *settings):
        self.sh(self.agent(LICTOR, 9), manual("encrypted-dns", "tls ca create"))
        self.settings = manual("encrypted-dns", "dns_tls").replace("/etc/lictor", self.folder)
        self.authority = f"{self.folder}/consul-agent-ca.pem"
        server = self.with_files(self.settings, *settings)
        register(server, "a", "10.0.0.2")
        return server

    def test_dig_kdig_and_unbound_beside_stalled_handshakes(self):
        server = self.start('dns_keys "k" { secret = "a2tr" transfer = ["consul"] }')
        for port in [853, 8501] * 20:
            self.enterContext(socket.create_connection((FIRST, port))).send(b"\x16")
        for line in manual("encrypted-dns", "+https-get").splitlines():
            said = self.sh(server, line)
            self.assertRegex(said, r"IN\s+A\s+10.0.0.2")
            self.assertEqual("Received 468 B" in said, line.startswith("kdig"), said)
        self.assertNotIn("PADDING", self.sh(server, f"kdig @{FIRST} -p 8600 +tcp +padding web.service.consul"))
        for transport in "+tls", "+quic":
            self.assertIn("web.service.consul.", self.sh(server, f"{KDIG} {transport} consul AXFR -y hmac-sha256:k:a2tr"))
        self.unbound(server, 53, "access-control: 10.0.0.0/8 allow\n" + manual("encrypted-dns", "forward-tls-upstream"))
        until(lambda: short("10.0.0.53:5300", "web.service.consul") == ["10.0.0.2"], "unbound")

    def test_good_and_bad_requests_and_the_api_beside_them(self):
        server = self.start('dns_config { service_ttl { web = "30s" } soa { min_ttl = 7 } }')
        def wire(name):
            return dns.message.make_query(name, "A").to_wire()
        def get(name):
            return f"/dns-query?dns={base64.urlsafe_b64encode(wire(name)).decode()}"
        with open(f"{self.folder}/query", "wb") as file:
            file.write(wire("web.service.consul"))
        self.write("large", "x" * 70_000)
        post = "/dns-query -H 'content-type: application/dns-message' --data-binary"
        for words, expected in [
            (get("web.service.consul"), "200 private, max-age=30"), (get("nope.service.consul"), "200 private, max-age=7"),
            (f"{post} @query", "200 private, max-age=30"), (f"{post} x", "400 "), (f"{post} @large", "413 "),
            ("/dns-query -d x", "415 "), ("/dns-query?dns=!", "400 "), ("/dns-query", "400 "), ("/dns-query -X PUT", "405 "),
        ]:
            self.assertEqual(self.curl(server, words), f"2 {expected}", words)
            self.assertEqual(self.curl(server, f"{words} --http1.1"), f"1.1 {expected}", words)

        self.assertEqual(self.curl(server, "/v1/status/leader"), "2 200 ")
        # curl sends the quotes as they are.
        self.assertEqual(self.curl(server, """'/v1/catalog/nodes?filter=Meta.env=="qa"'"""), "2 200 ")
        self.write("conf/a.hcl", self.settings.replace("https = true", "https = false"))
        server.run("reload")
        self.assertEqual(self.curl(server, get("web.service.consul")), "2 404 ")
        self.assertNotIn("10.0.0.2", self.sh(server, f"{KDIG} -p 8501 +https web.service.consul", code=None))

    def curl(self, server, words):
        shown = "'%{http_version} %{http_code} %header{cache-control}'"
        return self.sh(server, f"curl -s --noproxy '*' --cacert {self.authority} -o /dev/null -w {shown} --http2 https://{FIRST}:8501{words}")

    def test_a_token_of_http_opens_no_name(self):
        server = self.start(machines.ACL)
        context = ssl.create_default_context(cafile=self.authority)
        connection = http.client.HTTPSConnection(FIRST, 8501, context=context)
        self.addCleanup(connection.close)
        headers = {"Content-Type": "application/dns-message", "X-Consul-Token": machines.MASTER}
        connection.request("POST", "/dns-query", dns.message.make_query("web.service.consul", "A").to_wire(), headers)
        self.assertEqual(dns.message.from_wire(connection.getresponse().read()).answer, [])

    def test_only_its_own_switch_asks_stubs_for_certificates(self):
        server = self.start(f'ca_file = "{self.folder}/consul-agent-ca.pem" verify_incoming = true')
        until(lambda: "browsers cannot use DNS over HTTPS" in server.log(), "the warning")
        own = "+tls-certfile=dc1-server-consul-0.pem +tls-keyfile=dc1-server-consul-0-key.pem"
        def answered(*cases):
            return ["10.0.0.2" in self.sh(server, f"{KDIG} {words} web.service.consul", code=None) for words in cases]
        self.assertEqual(answered("+tls", "+quic", "-p 8501 +https", f"-p 8501 +https {own}"), [True, True, False, True])
        self.write("conf/a.hcl", self.settings + "tls { dns { verify_incoming = true } }")
        server.run("reload")
        self.assertEqual(answered("+tls", "+quic", f"+tls {own}"), [False, False, True])

    def test_without_a_certificate_questions_are_still_hidden(self):
        server = with_own_service(self.server(LICTOR, 1, "ports { dns_tls = 853 dns_quic = 853 }"))
        until(lambda: "clients cannot verify" in server.log(), "the warning")
        for transport in "+tls", "+quic":
            self.assertEqual(self.sh(server, f"kdig @{FIRST} {transport} +short consul.service.consul").strip(), FIRST)

    def test_chromium_opens_a_service_by_its_name(self):
        server = self.start()
        self.write("site/index.html", "found by its name")
        site = self.spawn(server, "python3", "-um", "http.server", "-b", "10.0.0.2", "-d", f"{self.folder}/site", "8080")
        until(lambda: "Serving" in site.said(), "the site")
        isolation.run("mount -t tmpfs none /etc/chromium")
        os.makedirs("/etc/chromium/policies/managed")
        trusted = {"CACertificates": [re.sub(r"-----.*-----|\n", "", self.read("consul-agent-ca.pem"))]}
        for template in "{?dns}", "":
            policy = json.loads(manual("encrypted-dns", "DnsOverHttpsMode").replace("{?dns}", template))
            with open("/etc/chromium/policies/managed/dns.json", "w") as file:
                json.dump(policy | trusted, file)
            flags = f"--headless --no-sandbox --no-proxy-server --disable-background-networking --user-data-dir=p{len(template)}"
            said = self.sh(server, f"HOME=$PWD chromium {flags} --dump-dom http://web.service.consul:8080/")
            self.assertIn("found by its name", said)


class Browsing(Place):
    def test_avahi_lists_and_resolves_services_at_an_agent_that_is_no_server(self):
        server, client = self.cluster(1, "ports { dns = 53 }", manual("dns-names", "browsing_meta"))
        for number in range(5):
            register(server, f"n{number}", f"192.0.2.{number}", Meta={"path": "/app"})
        isolation.run("mount -t tmpfs none /run")
        isolation.run(f"mount --bind {self.write('resolv.conf', f'nameserver {client.ip}')} /etc/resolv.conf")
        bus = self.write("bus.conf", f"""<busconfig><listen>unix:path={self.folder}/bus</listen><policy context="default">
            <allow user="*"/><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>""")
        self.enterContext(unittest.mock.patch.dict(os.environ, DBUS_SYSTEM_BUS_ADDRESS=f"unix:path={self.folder}/bus"))
        self.spawn(server, "dbus-daemon", "--nofork", "--config-file", bus)
        until(lambda: os.path.exists(f"{self.folder}/bus"), "the bus")
        conf = self.write("avahi.conf", "[wide-area]\nenable-wide-area=yes\n[publish]\ndisable-publishing=yes\n")
        avahi = self.spawn(server, "avahi-daemon", "--no-drop-root", "--no-chroot", "--no-rlimits", "-f", conf)
        until(lambda: "Server startup complete" in avahi.said(), "Avahi")
        browser = self.spawn(server, "avahi-browse", "-d", "service.consul", "-a", "-rkp")
        for number in range(5):
            line = rf'web\\064n{number};_web._tcp;service.consul;n{number}.node.dc1.consul;192.0.2.{number};80;"path=/app"'
            until(lambda: re.search(line, browser.said()), line)


main()
