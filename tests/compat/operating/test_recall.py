"""What the agents of a cluster remember together: changes, and rules that tokens miss."""

from place import ACL, LICTOR, MASTER, Place, leader_of, manual, until


def register(agent, name):
    agent.put("agent/service/register", {"Name": name, "Check": {"TTL": "1h", "Status": "passing"}})


def flap(agent, name, words):
    for word in words:
        agent.put(f"agent/check/{word}/service:{name}?note={'HTTP+500' if word == 'fail' else ''}")


class Recall(Place):
    def test_each_agent_tells_a_bad_night(self):
        *servers, client = self.cluster(3)
        leader = leader_of(servers)
        other = next(server for server in servers if server is not leader)
        register(client, "web")
        register(other, "db")
        until(lambda: other.dig("web.service.consul") and other.dig("db.service.consul"), "both services")
        flap(client, "web", ["fail", "pass"] * 14)
        flap(other, "db", ["fail", "pass"] * 3 + ["fail"])
        leader.kill()
        for agent in {*servers} - {leader}:
            until(lambda: "failed" in agent.run("status", "-since", "8h"), "the failure")
        self.assertIn(f"no answer from {leader.name}", other.run("status", "-since", "8h"))
        leader.start().ready()
        for agent in leader, other, client:
            until(lambda: "failed, started, alive" in agent.run("status", "-since", "8h"), "the return")
            said = agent.run("status", "-since", "8h")
            self.assertIn("check `service:web` on m4 flaps: critical 14 times, now passing (HTTP 500)", said)
            self.assertIn(f"check `service:db` on {other.name} flaps: critical 4 times, now critical", said)
            self.assertLessEqual(len(said.split("\n\n")[-1].splitlines()), 10, said)
            self.assertIn("the fourth time in 24 hours", agent.run("dig", "-explain", "db.service.consul"))
        print(said)
        for server in servers:
            server.kill()
        self.assertIn("critical 14 times", client.run("status", "-since", "8h"))

    def test_a_new_leader_is_named(self):
        *_, client = self.cluster(3)

        # Agents look once a second who leads, and the first leader that they see is no change.
        def change_leader():
            client.ask("POST", "operator/raft/transfer-leader")
            return "leader: m" in client.run("status", "-since", "8h")

        until(change_leader, "a change that was seen")

    def test_a_flapping_check_is_held_and_comes_back(self):
        server = self.server(LICTOR, 1, 'check_flap_hold = "1s"')
        register(server, "web")
        flap(server, "web", ["pass"] + ["fail", "pass"] * 3)
        self.assertIn("Flapping", server.get("agent/checks")["service:web"]["Output"])
        self.assertEqual(server.dig("web.service.consul"), [])
        until(lambda: flap(server, "web", ["pass"]) or server.dig("web.service.consul"), "the end of the hold")

    def test_the_missing_rules_are_enough_for_deny(self):
        agents = self.cluster(3, ACL, manual("acls", "log_missing_rules"))
        client = agents[-1]
        register(agents[0], "db")
        register(client, "web")
        stray = {"Node": "stray", "Address": "192.0.2.1"}
        self.assertEqual(client.ask("PUT", "catalog/register", stray, token="")[0], 200)

        def works():
            asked = [agent.ask("PUT", f"kv/app/{agent.name}", "1", token="")[0] for agent in agents]
            return set(asked) == {200} and client.dig("db.service.consul") and client.dig("web.service.consul")

        until(works, "allow")
        # Only the client knows of the first two.
        needed = ['service "db" { policy = "read" }', 'node "m4"', 'key "app/m2" { policy = "write" }', "app/m3"]
        until(lambda: all(rule in agents[0].run("acl", "missing") for rule in needed), "the report")
        print(client.run("acl", "missing"))
        self.assertIn("would need under `deny`", client.log())
        self.assertIn(b"lictor_acl_missing_rules", client.ask("GET", "agent/metrics?format=prometheus")[1])
        self.sh(client, manual("acls", "anonymous.hcl"))
        self.assertEqual(client.run("acl", "missing").splitlines()[1:],
                         ['# node "stray" { policy = "write" } # 1 ×: give the agent or service a token instead'])
        client.run("acl", "missing", "-id", "anonymus", code=1)
        for agent in agents:
            agent.kill()
            agent.settings.append('acl { default_policy = "deny" }')
            agent.start()
        until(works, "deny")
        self.assertEqual(client.ask("PUT", "kv/other", "1", token="")[0], 403)
        self.assertEqual(client.ask("PUT", "catalog/register", stray | {"Address": "192.0.2.2"}, token="")[0], 403)

    def test_the_restart_empties_the_list_and_logs_a_service_without_a_token(self):
        settings = manual("acls", "log_missing_rules") + f'acl {{ tokens {{ master = "{MASTER}" }} }}'
        server, client = self.cluster(1, settings, 'service { name = "web" }')
        for agent in server, client:
            token = server.put("acl/token", {"NodeIdentities": [{"NodeName": agent.name, "Datacenter": "dc1"}]})
            agent.run("acl", "set-agent-token", "agent", token["SecretID"])
        for agent in server, client:
            agent.stop()
            agent.start().ready()
        until(lambda: "ACLs keep this out of the catalog" in client.log(), "the line")
        self.assertEqual(server.run("acl", "missing"), "# No rule is missing.\n")
