"""Runs resolvers with the output of `resolver setup`, and with the manual's recipes for other domains."""

import re

from network import LICTOR, Place, main, manual, register, short, until

RESOLVER = "10.0.0.54:5300"
UNBOUND_TIMEOUT_MS_MAX = 12000


class Resolvers(Place):
    def start_server(self, zone="example.test"):
        records = manual("zones", "$ORIGIN") + manual("zones", "*.apps")
        self.write(f"zones/{zone}.zone", records.replace("example.test", zone))
        self.lictor = self.server(LICTOR, 1, f'zones_dir = "{self.folder}/zones"')
        self.zone = zone
        register(self.lictor, "web1", "192.0.2.1")

    def forwarding_config(self, kind):
        return "".join(self.lictor.run("resolver", "setup", "-domain", it, kind) for it in ("consul", self.zone))

    def check_own_names(self, resolver=RESOLVER):
        name = f"shop.apps.{self.zone}"
        until(lambda: short(resolver, name) == ["192.0.2.1", "web.service.consul."], f"{name} resolves")
        register(self.lictor, "web2", "192.0.2.2")
        register(self.lictor, "web1", "192.0.2.1", "critical")
        until(lambda: short(resolver, name) == ["192.0.2.2", "web.service.consul."], f"{name} follows the checks")

    def test_agent_resolves_own_names(self):
        self.start_server()
        self.check_own_names(self.lictor.dns)

    def test_unbound_resolves_own_names(self):
        self.start_server()
        self.start_unbound()
        self.check_own_names()

    def test_unbound_resolves_own_names_in_home_arpa(self):
        self.start_server("home.arpa")
        self.start_unbound()
        self.check_own_names()

    def test_bind_resolves_own_names(self):
        self.start_server()
        conf = self.write("named.conf", f"""
            options {{
                directory "{self.folder}"; pid-file none; session-keyfile none; dnssec-validation no;
                listen-on port 5300 {{ 10.0.0.54; }}; listen-on-v6 {{ none; }};
            }};
            controls {{ }};
            {self.forwarding_config("bind")}
        """)
        self.spawn(self.lictor, "named", "-g", "-n", "1", "-c", conf)
        self.check_own_names()

    def test_dnsmasq_resolves_own_names(self):
        self.start_server()
        self.start_dnsmasq(RESOLVER, self.forwarding_config("dnsmasq"))
        self.check_own_names()

    def test_unbound_limits_its_backoff_and_keeps_probing(self):
        self.start_server()
        self.start_unbound()
        until(query_web, "unbound resolves the service")
        self.lictor.kill()
        until(lambda: not query_web() and self.unbound_timeout_ms() >= UNBOUND_TIMEOUT_MS_MAX, "unbound backs off")
        self.assertEqual(self.unbound_timeout_ms(), UNBOUND_TIMEOUT_MS_MAX)
        # Unless it keeps probing, unbound now ignores the agent for 15 minutes.
        self.lictor.start().ready()
        until(query_web, "unbound queries the agent again")

    def start_unbound(self):
        self.unbound(self.lictor, 54, f"""
            access-control: 10.0.0.0/24 allow
            {self.forwarding_config("unbound")}
            remote-control: control-enable: yes control-interface: "{self.folder}/control"
        """)

    def unbound_timeout_ms(self):
        hosts = self.sh(self.lictor, "unbound-control -c unbound-54.conf dump_infra")
        return int(re.search(r" consul\. .* rto (\d+)", hosts)[1])

    def start_dnsmasq(self, address, config):
        ip, port = address.split(":")
        # A user namespace has no other user or group to change to.
        options = "--no-resolv", "--no-hosts", "--pid-file=", "--user=", "--group=", "--log-facility=-"
        conf = self.write(f"{ip}.conf", f"bind-interfaces\nlisten-address={ip}\nport={port}\n{config}\n")
        self.spawn(self.lictor, "dnsmasq", "--keep-in-foreground", *options, "-C", conf)


def query_web():
    return short(RESOLVER, "+tries=1", "+time=1", "web.service.consul")


main()
