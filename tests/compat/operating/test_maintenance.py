"""Maintenance that the cluster stores, `failback = false` with PostgreSQL, and consumers."""

import glob
import os
import re
import shutil
import subprocess
import tempfile

from place import ACL, LICTOR, MASTER, Place, address, dig, leader_of, manual, meanwhile, until

DNS_TOKEN = f'acl {{ tokens {{ default = "{MASTER}" }} }}'
JOIN = f'retry_join = ["{address(1)}"]'


def register(agent, node, number, service):
    agent.put("catalog/register", {"Node": node, "Address": f"10.0.0.{number}", "Service": {"Service": service}})


def resolves(agent, service, *addresses):
    until(lambda: agent.dig(f"{service}.service.consul") == list(addresses), f"{service} as {addresses}")


def create_token(agent, rules):
    policy = agent.put("acl/policy", {"Name": "limited", "Rules": rules})
    return agent.put("acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"]


def kill_leader(servers):
    leader = leader_of(servers)
    leader.kill()
    leader_of([server for server in servers if server is not leader])


class Maintenance(Place):
    def test_records_survive_restarts_an_election_and_a_restore(self):
        *servers, client = self.cluster(3, ACL, DNS_TOKEN)
        machine = self.agent(LICTOR, 5, ACL, JOIN, 'service { name = "app" }').start().ready()
        resolves(client, "app", machine.ip)
        machine.kill()
        client.run("maint", "-enable", "-node", "m5")
        register(client, "db1", 1, "pg")
        register(client, "old1", 2, "legacy")
        self.assertIn("cluster maintenance remains", self.sh(client, manual("deploys", "-name legacy")))
        client.run("snapshot", "save", f"{self.folder}/snapshot")
        machine.start().ready()
        machine.put("agent/service/register", {"Name": "app", "Port": 81})
        until(lambda: b":81," in client.ask("GET", "catalog/service/app")[1], "anti-entropy")
        client.put("catalog/deregister", {"Node": "db1"})
        register(client, "db1", 1, "pg")
        register(client, "old2", 3, "legacy")
        kill_leader(servers)
        for service in "app", "pg", "legacy":
            resolves(client, service)
        client.run("maint", "-disable", "-node", "m5")
        resolves(client, "app", machine.ip)
        client.run("snapshot", "restore", f"{self.folder}/snapshot")
        for service in "app", "pg", "legacy":
            resolves(client, service)
        client.run("maint", "-enable", "-name", "legacy", "-for", "1s")
        resolves(client, "legacy", "10.0.0.2")


class Consumers(Place):
    def test_lookups_at_all_agents_are_merged_and_filtered(self):
        *servers, first = self.cluster(3, ACL, DNS_TOKEN)
        second = self.agent(LICTOR, 5, ACL, DNS_TOKEN, JOIN).start().ready()
        register(first, "x", 1, "web")
        for agent in first, second:
            resolves(agent, "web", "10.0.0.1")
        first.dig("wbe.service.consul")
        first.run("status", "web")
        dig(servers[1].dns, "web.service.consul")
        self.spawn(second, "curl", f"{second.http}/v1/health/service/web?index=1000000")

        def list_consumers(*words):
            text = first.run("catalog", "consumers", *words)
            return re.findall(r"^(\S+) .* (DNS|HTTP +watching|HTTP)", text, re.M)

        expected = [("m2", "DNS"), ("m4", "DNS"), ("m5", "DNS"), ("m5", "HTTP  watching")]
        until(lambda: list_consumers("web") == expected, "the consumers")
        until(lambda: list_consumers() == [("wbe", "DNS")], "the unknown name")
        self.assertIn("Consumers of web: ", first.run("status", "web"))
        token = create_token(first, 'service "web" { policy = "read" } node "m4" { policy = "read" }')
        self.assertEqual(list_consumers("-token", token, "web"), [("m4", "DNS")])


class PostgreSQL(Place):
    def setUp(self):
        super().setUp()
        # PostgreSQL refuses to run as root.
        self.user = "postgres" if os.geteuid() == 0 else None
        self.databases = self.enterContext(tempfile.TemporaryDirectory(dir="/tmp"))
        if self.user:
            shutil.chown(self.databases, self.user)

    def postgres(self, program, *words, check=True):
        path = max(glob.glob(f"/usr/lib/postgresql/*/bin/{program}"))
        subprocess.run([path, *words], user=self.user, cwd=self.databases, check=check, stdout=subprocess.DEVNULL)

    def start_database(self, name, ip):
        self.addCleanup(self.postgres, "pg_ctl", "stop", "-D", name, "-m", "immediate", check=False)
        self.postgres("pg_ctl", "start", "-D", name, "-l", f"{name}.log", "-o", f"-F -h {ip} -k ''")

    def test_old_primary_never_resolves_after_promotion(self):
        *servers, client = self.cluster(3)
        primary, standby = address(5), address(6)
        self.postgres("initdb", "--no-sync", "--no-locale", "-A", "trust", "-U", "postgres", "db1")
        self.start_database("db1", primary)
        self.postgres("pg_basebackup", "--no-sync", "-R", "-c", "fast", "-h", primary, "-U", "postgres", "-D", "db2")
        self.start_database("db2", standby)
        for number, ip in (2, standby), (1, primary):
            recipe = manual("selection", "pg_isready").replace("localhost", ip)
            recipe = recipe.replace("priority = 1", f"priority = {number}")
            self.agent(LICTOR, 4 + number, JOIN, recipe, f'node_name = "db{number}"').start()
            resolves(client, "pg", ip)
        self.postgres("pg_ctl", "stop", "-D", "db1", "-m", "immediate")
        resolves(client, "pg", standby)
        at_standby = f"export PGHOST={standby} PGUSER=postgres\n"

        def has_primary_recovered():
            checks = client.get("health/node/db1?stale")
            return any(check["CheckID"] == "service:pg" and check["Status"] == "passing" for check in checks)

        self.sh(client, at_standby + manual("selection", "pg_promote"))
        with meanwhile(lambda: client.dig("pg.service.consul") or []) as answers:
            self.start_database("db1", primary)
            kill_leader(servers)
            until(has_primary_recovered, "the old primary's check")
            count = len(answers)
            until(lambda: len(answers) > count + 5, "further answers")
        self.assertEqual({ip for answer in answers for ip in answer}, {standby})
        self.sh(client, at_standby + "psql -c 'CREATE TABLE promoted ()'")
        client.run("failover", "release", "-node", "db1", "-service", "pg")
        resolves(client, "pg", primary)
