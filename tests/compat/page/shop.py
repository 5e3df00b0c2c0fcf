"""A site with 30 services on 8 nodes, and an incident: an outage, a dead node, a warning and a maintenance."""

from urllib.parse import quote

from browser import LICTOR, SERVER, STABLE_LEADER, address, until

# The services with an instance on the node that dies, and their tags.
AFFECTED = {
    "alertmanager": ["monitoring"], "api": ["http", "public", "v2"], "auth": ["grpc"], "cart": ["http"],
    "catalog": ["http"], "checkout": ["http", "public"], "elasticsearch": ["storage"], "inventory": ["grpc"],
    "kafka": ["storage"], "loki": ["monitoring"], "orders": ["grpc"], "prometheus": ["monitoring"],
    "redis": ["storage"], "web": ["http", "public"],
}
OTHERS = {
    "billing": ["grpc"], "cdn-origin": ["http"], "grafana": ["monitoring"], "images": ["http"], "mailer": [],
    "memcached": ["storage"], "minio": ["storage"], "notifications": ["grpc"], "payments": ["grpc", "pci"],
    "postgres": ["storage"], "reports": ["batch"], "search": ["http"], "shipping": ["grpc"], "vault": ["security"],
}
REFUSED = "dial tcp 10.0.1.1:9022: connection refused"


class Shop:
    """The servers m1 to m3, the client agents m4 to m7, and an external node. `agent` is m1, and m7 dies."""

    def __init__(self, test, *settings):
        common = f'ui = true check_update_interval = "0s" retry_join = ["{address(1)}"]', *settings
        servers = [test.agent(LICTOR, number, SERVER.format(3), STABLE_LEADER, *common) for number in (1, 2, 3)]
        self.clients = [test.agent(LICTOR, number, *common) for number in (4, 5, 6, 7)]
        for agent in [agent.start() for agent in servers + self.clients]:
            agent.ready()
        self.agent, self.victim, self.owners = servers[0], self.clients[-1], {}
        for index, (name, tags) in enumerate({**AFFECTED, **OTHERS}.items()):
            self.add_service(index, name, tags)
        legacy = {"Service": "legacy-erp", "Port": 1521, "Tags": ["external"]}
        self.agent.put("catalog/register", {"Node": "mainframe", "Address": "10.0.9.1", "Service": legacy})
        until(lambda: self.overview()["Instances"]["Total"] == len(self.owners) + 4, "all instances")
        until(lambda: self.agent.get("operator/autopilot/state")["FailureTolerance"] == 1, "three healthy voters")

    def add_service(self, index, name, tags):
        agents = self.clients[-2 - index % 3:] if name in AFFECTED else self.clients[:2 + index % 2]
        for number, agent in enumerate([self.agent] if name == "reports" else agents, 1):
            instance = f"{name}-{number}"
            check = {"CheckID": instance, "Name": "Health endpoint", "TTL": "1h", "Status": "passing"}
            service = {"ID": instance, "Name": name, "Port": 9000 + index, "Tags": tags, "Check": check}
            if name == "postgres":
                service |= {"Priority": number, "Locality": {"Region": "eu", "Zone": f"eu-{'abc'[number - 1]}"}}
            agent.put("agent/service/register", service)
            self.owners[instance] = agent

    def overview(self):
        return self.agent.get("internal/ui/overview")

    def set_check(self, instance, verb, output):
        self.owners[instance].put(f"agent/check/{verb}/{instance}?note={quote(output)}")

    def fail(self):
        self.victim.kill()
        self.agent.put("agent/service/maintenance/reports-1?enable=true&reason=Database+migration")
        self.set_check("search-2", "warn", "429 Too Many Requests")
        for instance in "payments-1", "payments-2":
            self.set_check(instance, "fail", REFUSED)
        until(lambda: self.overview()["Instances"]["Failing"] == len(AFFECTED) + 4, "the incident")

    def recover(self):
        self.victim.start()
        self.agent.put("agent/service/maintenance/reports-1?enable=false")
        for instance in "search-2", "payments-1", "payments-2":
            self.set_check(instance, "pass", "200 OK")
        until(lambda: self.overview()["Instances"]["Failing"] == 0, "the recovery")
