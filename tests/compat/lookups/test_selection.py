"""The page `selection`: standbys, locality and failing open, on client agents."""

import json
import socket
import subprocess
import time

import dns.query
import dns.zone
from topology import LICTOR, SERVER, Topology, address, main, query, until

# isort: split
from support import MASTER, manual

ACLS = f"""acl {{ enabled = true default_policy = "deny"
  tokens {{ master = "{MASTER}" agent = "{MASTER}" default = "{MASTER}" }} }}"""
TRANSFERS = 'dns_secondaries "127.0.0.1" { transfer = ["consul"] }'


def addresses(agent, name):
    return sorted(record.address for rrset in query(agent.ip, name, "A").answer for record in rrset)


class Selection(Topology):
    def start(self, number, *settings):
        """Starts an agent with DNS on port 53. Number 1 is the server."""
        role = SERVER.format(1) if number == 1 else f'retry_join = ["{address(1)}"]'
        return self.agent(LICTOR, number, role, "ports { dns = 53 }", ACLS, *settings).start().ready()

    def expect(self, agent, name, *expected):
        until(lambda: addresses(agent, name) == sorted(expected), f"{name} to be {expected} at {agent.name}")

    def getent(self, agent, name):
        conf = self.write("resolv.conf", f"nameserver {agent.ip}\n")
        script = 'mount --bind "$0" /etc/resolv.conf; getent -s dns hosts "$1"'
        result = subprocess.run(["unshare", "--mount", "sh", "-c", script, conf, name], capture_output=True, text=True)
        return {line.split()[0] for line in result.stdout.splitlines()}

    def test_glibc_follows_the_primary_and_the_standby(self):
        server = self.start(1, TRANSFERS)
        standby = self.start(2, manual("selection", "priority = 2"))
        check = f'check {{ tcp = "{address(3)}:5432" interval = "1s" }}'
        primary = self.start(3, f'service {{ name = "db" port = 5432 {check} }}')
        for _ in range(2):
            with socket.create_server((primary.ip, 5432)):
                self.follow(standby, primary, "the primary started")
                self.assertEqual(self.transferred(server, "db.service"), [primary.ip])
                records = query(standby.ip, "db.service.consul", "SRV").answer[0]
                self.assertEqual([record.priority for record in records], [1, 2])
                self.assertRegex(standby.run("dig", "-explain", "db.service.consul"), r"standby +m2 .* priority 2")
            self.follow(standby, standby, "the primary stopped")
            self.assertEqual(self.transferred(server, "db.service"), [standby.ip])

    def follow(self, resolver, expected, event):
        started = time.monotonic()
        until(lambda: self.getent(resolver, "db.service.consul") == {expected.ip}, event)
        print(f"glibc follows {time.monotonic() - started:.2f} s after {event}")

    def transfer(self, server):
        return dns.zone.from_xfr(dns.query.xfr(server.ip, "consul", source="127.0.0.1"))

    def transferred(self, server, name):
        return sorted(record.address for record in self.transfer(server).get_rdataset(name, "A") or [])

    def test_clients_get_their_own_zone_until_it_fails(self):
        settings = manual("selection", "prefer")
        web = 'service { name = "web" port = 80 check { id = "web" ttl = "1h" status = "passing" } }'
        server = self.start(1, settings, TRANSFERS)
        one, other = self.start(2, settings, web), self.start(3, settings.replace("eu-a", "eu-b"), web)
        self.expect(one, "web.service.consul", one.ip)
        self.expect(other, "web.service.consul", other.ip)
        until(lambda: self.transferred(server, "web.service") == [one.ip, other.ip], "a transfer of both zones")
        self.assertRegex(other.run("dig", "-explain", "web.service.consul"), r"distant +m2 .* `eu/eu-a`")
        for agent in server, one:
            agent.put("agent/service/register", {"Name": "cache"})
        self.expect(other, "cache.service.consul", server.ip, one.ip)
        self.expect(one, "cache.service.consul", one.ip)
        other.put("agent/check/fail/web")
        self.expect(other, "web.service.consul", one.ip)
        other.put("agent/check/pass/web")
        self.expect(other, "web.service.consul", other.ip)

    def test_forwarded_query_uses_the_locality_of_the_agent_that_was_asked(self):
        settings = manual("selection", "prefer")
        self.start(1, settings)
        client = self.start(2, settings.replace("eu-a", "eu-b"))
        dc2 = f'datacenter = "dc2" primary_datacenter = "dc2" retry_join_wan = ["{address(1)}"]'
        remote = self.agent(LICTOR, 3, SERVER.format(1), dc2, settings, 'retry_interval_wan = "1s"').start().ready()
        for number, zone in (1, "eu-a"), (2, "eu-b"):
            instance = {"Name": "web", "ID": zone, "Address": f"10.0.0.{number}"}
            remote.put("agent/service/register", {**instance, "Locality": {"Region": "eu", "Zone": zone}})
        self.expect(client, "web.service.dc2.consul", "10.0.0.2")

    def test_service_with_broken_checks_resolves_only_with_fail_open(self):
        fail_open = manual("selection", "fail_open")
        server = self.start(1, fail_open, TRANSFERS)
        with_rule, without_rule = self.start(2, fail_open), self.start(3)
        for number in 1, 2:
            check = {"CheckID": f"web-{number}", "TTL": "1h", "Status": "passing"}
            service = {"Name": "web", "ID": f"web-{number}", "Address": f"10.0.0.{number}", "Check": check}
            with_rule.put("agent/service/register", {**service, "Tags": [f"v{number}"]})
        self.expect(without_rule, "web.service.consul", "10.0.0.1", "10.0.0.2")
        with_rule.put("agent/check/fail/web-1")
        until(lambda: "Fail-open  web, tag v1: 0 of 1 healthy" in with_rule.run("status"), "the tag to fail open")
        with_rule.put("agent/check/fail/web-2")
        self.expect(without_rule, "web.service.consul")
        self.expect(with_rule, "web.service.consul", "10.0.0.1", "10.0.0.2")
        self.assertIn("`fail_open` applies, because 0 of 2", with_rule.run("dig", "-explain", "web.service.consul"))
        self.assertIn("Fail-open  web: 0 of 2 healthy", with_rule.run("status"))
        self.assertNotIn("Fail-open", without_rule.run("status"))

        # That the checks once passed survives a restart of the agent and a restore.
        with_rule.stop()
        with_rule.start().ready()
        snapshot = self.write("snapshot", "")
        server.run("snapshot", "save", snapshot)
        server.run("snapshot", "restore", snapshot)
        until(lambda: "Fail-open  web: 0 of 2 healthy" in with_rule.run("status"), "the service to fail open again")
        self.expect(with_rule, "web.service.consul", "10.0.0.1", "10.0.0.2")

        # Secondaries must learn of a drain, although the instance was already critical.
        serial = self.transfer(server).get_soa().serial
        drain = ["maint", "-enable", "-drain", "-grace", "1ms", "-service"]
        with_rule.run(*drain, "web-1")
        self.assertEqual(self.transferred(server, "web.service"), ["10.0.0.2"])
        self.assertGreater(self.transfer(server).get_soa().serial, serial)
        self.assertIn("Nothing was changed", with_rule.run(*drain, "web-2", code=1))
        report = json.loads(with_rule.run("status", "-format=json"))
        self.assertEqual(report["FailingOpen"], [{"Service": "web", "Healthy": 0, "Instances": 1}])

    def test_named_ports_resolve_through_a_strict_resolver_and_are_transferred(self):
        server = self.dc1 = self.start(1, manual("selection", "ports"), TRANSFERS)
        stub = f'qname-minimisation-strict: yes\nstub-zone: name: "consul" stub-addr: {server.ip}'
        resolver = self.start_unbound(stub)
        until(lambda: addresses(server, "api.service.consul"), "the service")
        for name in "api.service.metrics.port", "_api._tcp.service.metrics.port":
            self.assertEqual([record.port for record in query(resolver, name + ".consul", "SRV").answer[0]], [9090])
            self.assertEqual([record.port for record in self.transfer(server).get_rdataset(name, "SRV")], [9090])


if __name__ == "__main__":
    main()
