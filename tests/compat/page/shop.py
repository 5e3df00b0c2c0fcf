"""A site with 30 services on 8 nodes, and an incident: an outage, a dead node, a warning and a maintenance."""

from browser import LICTOR, SERVER, address, until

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
WORKERS = ["app-1", "app-2", "app-3", "app-4"]
DEAD = "app-4"
REFUSED = "dial tcp 10.0.1.1:9022: connection refused"


class Shop:
    """Three servers run as agents. The other nodes are only registered in the catalog, which is much cheaper."""

    def __init__(self, test, *settings):
        common = SERVER.format(3), f'ui = true check_update_interval = "0s" retry_join = ["{address(1)}"]'
        self.servers = [test.agent(LICTOR, number, *common, *settings).start() for number in (1, 2, 3)]
        self.agent = [server.ready() for server in self.servers][0]
        self.nodes = {}
        for node in WORKERS:
            self.set_node(node, True)
        for index, (name, tags) in enumerate({**AFFECTED, **OTHERS}.items()):
            self.add_service(index, name, tags)
        legacy = {"Service": "legacy-erp", "Port": 1521, "Tags": ["external"]}
        self.agent.put("catalog/register", {"Node": "mainframe", "Address": "10.0.9.1", "Service": legacy})
        until(lambda: self.agent.get("operator/autopilot/state")["FailureTolerance"] == 1, "three healthy voters")

    def add_service(self, index, name, tags):
        if name == "reports":
            check = {"CheckID": "reports", "Name": "Heartbeat", "TTL": "1h", "Status": "passing"}
            self.agent.put("agent/service/register", {"Name": name, "Port": 9100, "Tags": tags, "Check": check})
            return
        nodes = WORKERS[-2 - index % 3:] if name in AFFECTED else WORKERS[:2 + index % 2]
        for number, node in enumerate(nodes, 1):
            service = {"ID": f"{name}-{number}", "Service": name, "Port": 9000 + index, "Tags": tags}
            if name == "postgres":
                service |= {"Priority": number, "Locality": {"Region": "eu", "Zone": f"eu-{'abc'[number - 1]}"}}
            self.nodes[service["ID"]] = node
            self.register(node, Service=service, Check=probe(service["ID"], "passing", "200 OK"))

    def register(self, node, **parts):
        self.agent.put("catalog/register", {"Node": node, "Address": f"10.0.1.{node[-1]}", **parts})

    def set_node(self, node, is_alive):
        status, output = ("passing", "Agent alive and reachable") if is_alive else \
            ("critical", "Agent not live or unreachable")
        check = {"CheckID": "serfHealth", "Name": "Serf Health Status", "Status": status, "Output": output}
        self.register(node, Check=check)

    def set_check(self, instance, status, output):
        self.register(self.nodes[instance], Check=probe(instance, status, output))

    def fail(self):
        self.agent.put("agent/service/maintenance/reports?enable=true&reason=Database+migration+until+14:00")
        self.set_check("search-2", "warning", "429 Too Many Requests")
        self.set_node(DEAD, False)
        for instance in "payments-1", "payments-2":
            self.set_check(instance, "critical", REFUSED)

    def recover(self):
        self.agent.put("agent/service/maintenance/reports?enable=false")
        self.set_node(DEAD, True)
        for instance in "search-2", "payments-1", "payments-2":
            self.set_check(instance, "passing", "200 OK")


def probe(instance, status, output):
    return {"CheckID": f"{instance}-health", "Name": "Health endpoint", "ServiceID": instance, "Status": status,
            "Output": output}
