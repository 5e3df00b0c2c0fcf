"""Tests `lictor status` and the service gauges on running agents."""

import base64
import json

from place import ACL, LICTOR, Place, address, leader_of, until

PROMETHEUS = 'telemetry { prometheus_retention_time = "1h" }'


def register(agent, service, node, status):
    check = {"CheckID": service, "Name": service, "ServiceID": service, "Status": status}
    body = {"Node": node, "Address": "10.0.0.1", "Service": {"Service": service}, "Check": check}
    agent.put("catalog/register", body)


def create_token(agent, name, rules):
    policy = agent.put("acl/policy", {"Name": name, "Rules": rules})
    return agent.put("acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"]


def gossip_key(byte):
    return f'encrypt = "{base64.b64encode(byte * 32).decode()}"'


class Status(Place):
    def test_gauges_follow_the_catalog_and_the_token(self):
        server = self.server(LICTOR, 1, ACL, PROMETHEUS)
        for service, node, status in ("web", "a", "passing"), ("web", "b", "critical"), ("db", "a", "critical"):
            register(server, service, node, status)

        def gauges(**token):
            text = server.ask("GET", "agent/metrics?format=prometheus", **token)[1].decode()
            return {line for line in text.splitlines() if line.startswith("lictor_service_")}

        web = {'lictor_service_down{service="web"} 0', 'lictor_service_healthy_instances{service="web"} 1',
               'lictor_service_instances{service="web"} 2'}
        self.assertLess(web | {'lictor_service_down{service="db"} 1'}, gauges())
        self.assertIn(b'lictor_services{state="down"} 1\n', server.ask("GET", "agent/metrics?format=prometheus")[1])
        token = create_token(server, "web", 'agent_prefix "" { policy = "read" } service "web" { policy = "read" }')
        self.assertEqual(gauges(token=token), web)
        listed = json.loads(server.ask("GET", "agent/metrics", token=token)[1])["Gauges"]
        self.assertEqual({it["Labels"]["service"] for it in listed if ".service." in it["Name"]}, {"web"})
        server.put("catalog/deregister", {"Node": "a", "ServiceID": "db"})
        self.assertEqual([line for line in gauges() if '"db"' in line], [])

    def test_a_lost_server_leaves_no_tolerance(self):
        *servers, client = self.cluster(3)

        def problems():
            return client.get("internal/ui/overview")["Problems"]

        until(lambda: len(client.get("status/peers")) == 3 and not problems(), "three healthy voters")
        leader = leader_of(servers)
        # Each server polls the others on its own schedule, so the leader may not have their reports yet.
        until(lambda: self.sh(leader, "lictor status -check", None).startswith("OK"), "OK at the leader")
        next(server for server in servers if server is not leader).kill()
        expected = {"Kind": "no_tolerance", "Servers": 3, "HealthyServers": 2}
        until(lambda: problems()[:1] == [expected], "no_tolerance in the overview")
        until(lambda: self.sh(client, "lictor status -check", None).startswith("WARNING: cluster at risk"), "status")
        until(lambda: "2 of 3 servers healthy" in self.sh(leader, "lictor status -check", None), "the leader's count")
        leader.run("status", "-check", code=1)

    def test_history_lists_failures_then_actions_then_registrations(self):
        server = self.server(LICTOR, 1)
        for name in "api", "db", "web":
            server.put("agent/service/register", {"Name": name, "Check": {"TTL": "1h", "Status": "passing"}})
        server.put("agent/service/maintenance/api?enable=true")
        server.put("agent/check/fail/service:web")
        order = (r"(?s)(\A|\n\n)[^\n]*`service:web` on m1: critical"
                 r".*maintenance.*started.*\d registrations, [^\n]*\nTimes")
        until(lambda: "critical" in server.run("status", "-since", "1d"), "the failure")
        self.assertRegex(server.run("status", "-since", "1d"), order)
        self.assertRegex(server.run("status", "-since", "1d", "-all"), r"service `db`.*: registered")

    def test_a_client_reports_a_refused_service_until_it_is_accepted(self):
        server = self.server(LICTOR, 1, ACL)
        token = create_token(server, "node", 'node "m2" { policy = "write" }')
        acl = f'acl {{ enabled = true default_policy = "deny" tokens {{ agent = "{token}" }} }}'
        client = self.agent(LICTOR, 2, acl, f'retry_join = ["{server.ip}"] service {{ name = "shop" }}').start().ready()
        until(lambda: "shop" in server.run("status"), "the problem")
        self.assertRegex(server.run("status", "-check", code=1), r"service shop on m2 +warning .*service:write")
        token = create_token(server, "shop", 'service "shop" { policy = "write" }')
        client.put("agent/token/default", {"Token": token})
        until(lambda: "refused" not in server.run("status"), "the end of the problem")
        until(lambda: "shop" in server.get("catalog/services"), "the service")

    def test_a_client_reports_a_wrong_gossip_key_until_it_joins(self):
        server = self.server(LICTOR, 1, gossip_key(b"a"))
        join = f'retry_join = ["{address(1)}"]'
        client = self.agent(LICTOR, 2, gossip_key(b"b"), join, 'performance { rpc_hold_timeout = "100ms" }').start()
        until(lambda: b"gossip key" in client.ask("GET", "agent/self")[1], "the notice")
        self.assertRegex(client.run("status", code=1), r"Notice .*gossip key")
        server.kill()
        self.server(LICTOR, 3, gossip_key(b"b"), f'retry_join = ["{client.ip}"]')
        client.ready()
        until(lambda: "Notice" not in client.run("status"), "the end of the notice")

    def test_a_client_applies_its_own_only_passing(self):
        server = self.server(LICTOR, 1)
        settings = f'retry_join = ["{server.ip}"] dns_config {{ only_passing = true }}'
        client = self.agent(LICTOR, 2, settings).start().ready()
        register(server, "web", "a", "warning")
        self.assertEqual(client.dig("web.service.consul"), [])
        self.assertIn("web down: 0 of 1", client.run("status", "web"))
        self.assertIn("web warning: 1 of 1", server.run("status", "web"))

    def test_check_is_critical_if_the_token_reads_no_node(self):
        server = self.server(LICTOR, 1, ACL)
        self.assertRegex(server.run("status", "-check", "-token", "anonymous", code=2), r"\ACRITICAL: .*node:read")
