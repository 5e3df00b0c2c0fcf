"""Compares `lictor plan` with DNS after generated changes, on a secure site. LICTOR_PLAN_CHANGES sets their number."""

import copy
import json
import os
import random
import socket
import subprocess
import sys
import unittest
from collections import Counter
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from support import LICTOR, Place, dig, found, until

SERVICES = ["web", "db", "cache", "queue"]
TAGS = ["v1", "v2"]
NAMES = [f"{tag}{service}.service.{port}consul"
         for service in SERVICES for tag in ["", *(f"{it}." for it in TAGS)] for port in ["", "admin.port."]]
READ_RULES = 'service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }'


class Plans(Place):
    def test_each_plan_equals_the_answers_after_its_reloads(self):
        self.random = random.Random(int(os.environ.get("LICTOR_PLAN_SEED", "1")))
        self.open_port = self.enterContext(socket.create_server(("127.0.0.1", 0), backlog=4096)).getsockname()[1]
        server, clients = self.start_site()
        self.run_at(server, "acl", "policy", "create", "-name", "review", "-rules", READ_RULES)
        token = self.run_at(server, "acl", "token", "create", "-policy-name", "review", "-format", "json")
        reviewer = json.loads(token)["SecretID"]
        self.run_at(clients[0], "services", "register", "-name", "cache", "-id", "api", "-port", "1", "-tag", "v1")
        until(lambda: self.answers(server)["cache.service.consul"][1], "the instance from the API")
        files = {client: {} for client in clients}
        exit_codes = Counter()
        for number in range(int(os.environ.get("LICTOR_PLAN_CHANGES", "25"))):
            self.flip_a_ttl_check(server, files)
            changed = self.random.sample(clients, self.random.randint(1, len(clients)))
            old = {client: copy.deepcopy(files[client]) for client in changed}
            for client in changed:
                for _ in range(self.random.randint(1, 3)):
                    self.mutate(files[client])
                self.write(f"repo/{client.name}/all.json", json.dumps({"services": list(files[client].values())}))
            before = self.answers(server)
            arguments = [f"{it.name}={self.folder}/repo/{it.name}" for it in changed]
            command = [LICTOR, "plan", "-http-addr", self.random.choice([server, *clients]).http, "-token", reviewer]
            plan = subprocess.run([*command, "-format", "json", *arguments], capture_output=True, text=True)
            self.assertIn(plan.returncode, (0, 2), plan.stderr)
            exit_codes[plan.returncode] += 1
            expected = apply_plan(self.endpoints(server), json.loads(plan.stdout))
            self.reload(server, changed, files)
            self.assertEqual(self.answers(server), expected, (number, [(old[it], files[it]) for it in changed]))
            names = (f"{service}.service.consul" for service in SERVICES)
            self.assertEqual(plan.returncode == 2, any(before[it][0] and not expected[it][0] for it in names))
        print(f"exit codes of the plans: {dict(exit_codes)}", file=sys.stderr)

    def start_site(self):
        server = self.agent(LICTOR, 1, "server = true init = true").start()
        token_file = Path(server.data, "management.token")
        self.token = found(lambda: token_file.exists() and token_file.read_text().strip(), "the management token")
        until(lambda: server.ask("GET", "acl/token/self", token=self.token)[0] == 200, "a leader")
        invitation = self.run_at(server, "invite", "-uses", "3").strip()
        clients = [self.agent(LICTOR, number, f'join_token = "{invitation}"') for number in (2, 3, 4)]
        for client in clients:
            client.flags = ["-config-dir", os.path.dirname(self.write(f"{client.name}/conf/all.json", "{}"))]
            client.start()
        for client in clients:
            until(lambda it=client: b"serfHealth" in self.get(server, f"health/node/{it.name}"), client.name)
            until(lambda it=client: self.get(it, "agent/services") == b"{}", client.name)
        return server, clients

    def mutate(self, services):
        choice = self.random.choice
        instance = choice([f"i{number}" for number in range(4)])
        service = services.get(instance)
        if service is None:
            services[instance] = {"id": instance, "name": choice(SERVICES), "port": choice([80, 81])}
            return self.replace_check(services[instance])
        key, value = choice([
            ("name", choice(SERVICES)),
            ("tags", self.random.sample(TAGS, choice([0, 1, 2]))),
            ("address", f"192.0.2.{self.random.randint(1, 250)}"),
            ("port", self.random.randint(82, 90)),
            ("priority", choice([1, 2])),
            ("ports", self.random.randint(9000, 9003)),
            ("check", None), ("removal", None), ("removal", None),
        ])
        if key == "removal":
            del services[instance]
        elif key == "check":
            self.replace_check(service)
        elif key == "ports":
            service.pop("port", None)
            service["ports"] = [{"name": "main", "port": 80, "default": True}, {"name": "admin", "port": value}]
        else:
            service[key] = value
            if key == "port":
                service.pop("ports", None)

    def replace_check(self, service):
        check_id = f"{service['id']}-{self.random.randrange(10**6)}"
        service["checks"] = self.random.choice([
            [],
            [{"id": check_id, "tcp": f"127.0.0.1:{self.open_port}", "interval": "1h"}],
            [{"id": check_id, "ttl": "1h", "status": "passing"}],
        ])

    def flip_a_ttl_check(self, server, files):
        checks = [(client, check["id"]) for client, services in files.items()
                  for service in services.values() for check in service["checks"] if "ttl" in check]
        if checks:
            client, check = self.random.choice(checks)
            verb, status = self.random.choice([("pass", "passing"), ("fail", "critical")])
            self.assertEqual(client.ask("PUT", f"agent/check/{verb}/{check}", token=self.token)[0], 200)
            until(lambda: self.stored_checks(server, client)[check]["Status"] == status, check)

    def reload(self, server, clients, files):
        for client in clients:
            self.write(f"{client.name}/conf/all.json", self.read(f"repo/{client.name}/all.json"))
            self.run_at(client, "reload")
        for client in clients:
            defined = {check["id"] for service in files[client].values() for check in service["checks"]}

            def is_settled(client=client, defined=defined):
                stored = self.stored_checks(server, client)
                periodic = (it for it in stored.values() if it["Type"] == "tcp")
                return stored.keys() == defined | {"serfHealth"} and all(it["Status"] == "passing" for it in periodic)

            until(is_settled, f"the checks of {client.name}")

    def stored_checks(self, server, client):
        return {it["CheckID"]: it for it in json.loads(self.get(server, f"health/node/{client.name}"))}

    def endpoints(self, server):
        """Returns each name's serving instances and standbys, because DNS merges equal records."""
        endpoints = {name: {"Instances": Counter(), "Standbys": Counter()} for name in NAMES}
        for service in SERVICES:
            healthy = json.loads(self.get(server, f"health/service/{service}?passing"))
            for name in (it for it in NAMES if f"{service}.service" in it):
                tag = name.split(".")[0]
                matching = [(it["Node"], it["Service"]) for it in healthy
                            if (tag == service or tag in it["Service"]["Tags"])
                            and ("admin" not in name or it["Service"].get("Ports"))]
                best = min((instance.get("Priority", 1) for _, instance in matching), default=1)
                for node, instance in matching:
                    port = instance["Ports"][1]["Port"] if "admin" in name else instance["Port"]
                    role = "Instances" if instance.get("Priority", 1) == best else "Standbys"
                    endpoints[name][role][node["Node"], instance["Address"] or node["Address"], port] += 1
        return endpoints

    def answers(self, server):
        """Returns each name's set of addresses, and the ports of its SRV records."""
        questions = [word for name in NAMES for qtype in ("A", "SRV") for word in (name, qtype)]
        answers = {name: (set(), set()) for name in NAMES}
        for line in dig(server.dns, "+noall", "+answer", "+tcp", "+keepopen", *questions).splitlines():
            name, _, _, qtype, *data = line.split()
            addresses, ports = answers[name.rstrip(".")]
            addresses.add(data[0]) if qtype == "A" else ports.add(int(data[2]))
        return answers

    def get(self, agent, path):
        return agent.ask("GET", path, token=self.token)[1].strip()

    def run_at(self, agent, *words):
        environment = {**agent.environment(), "CONSUL_HTTP_TOKEN": self.token}
        return subprocess.run([LICTOR, *words], env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout


def apply_plan(endpoints, report):
    """Returns the answers that `report` predicts, in the form of `Plans.answers`."""
    def count(items):
        return Counter((it["Node"], it["Address"], it["Port"]) for it in items)

    for change in (it for it in report["Changes"] if it["PortName"] != "main"):
        for role, current in endpoints[change["Name"]].items():
            difference = change[role]
            assert difference["Before"] == current.total(), change
            current.subtract(count(difference["Removed"] + [it["Before"] for it in difference["Moved"]]))
            current.update(count(difference["Added"] + [it["After"] for it in difference["Moved"]]))
            assert difference["After"] == current.total(), change
    return {name: ({it[1] for it in +roles["Instances"]}, {it[2] for it in roles["Instances"] + roles["Standbys"]})
            for name, roles in endpoints.items()}


if __name__ == "__main__":
    unittest.main()
