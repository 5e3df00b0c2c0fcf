"""A cluster with one of everything, and all that its API says of it."""

from machines import MASTER, until

# Consul 1.7 gives nodes, services and checks new indexes when it restores them.
RENUMBERED = ["CreateIndex", "ModifyIndex"]
PUBLIC_KEY = """-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEf83OJ3D2xF1Bg8vub9tLe1gHMzV7
6e8Tus9uPHvRVEXH8UTNG72bfocs3+257rn0s2ldbqkLJK2KRiMohYjlrQ==
-----END PUBLIC KEY-----"""


def fill(agent):
    """Returns the secrets of its seven tokens."""
    for number, status in enumerate(["passing", "warning", "critical"], 1):
        definition = {"HTTP": "http://web/health", "Header": {"X-A": ["1", "2"]}, "Interval": "10s", "Timeout": "2s"}
        agent.put("catalog/register", {
            "Node": f"ext{number}", "ID": f"bbbbbbbb-0000-4000-8000-00000000000{number}", "Address": f"10.0.0.{number}",
            "TaggedAddresses": {"wan": f"192.0.2.{number}"}, "NodeMeta": {"zone": "a"},
            "Service": {"ID": f"web{number}", "Service": "web", "Port": 8080, "Tags": [f"v{number}", "All"],
                        "Meta": {"a": "b"}, "Weights": {"Passing": 10, "Warning": 2}, "EnableTagOverride": True,
                        "TaggedAddresses": {"wan": {"Address": "192.0.2.9", "Port": 80}}},
            "Checks": [{"CheckID": "alive", "Name": "alive", "Status": "passing"},
                       {"CheckID": "http", "Name": "http", "Status": status, "ServiceID": f"web{number}",
                        "Notes": "n", "Output": "é", "Definition": definition}]})
    proxy = {"DestinationServiceName": "web", "Config": {"n": 0, "deep": {"x": [1.5, "y" * 40]}},
             "Upstreams": [{"DestinationType": "service", "DestinationName": "db", "LocalBindPort": 1}]}
    for service in [{"Service": "db", "Address": "2001:db8::1"}, {"Service": "mail", "Address": "mail.example.com"},
                    {"Service": "proxy", "Kind": "connect-proxy", "Proxy": proxy}]:
        agent.put("catalog/register", {"Node": "Other", "Address": "10.0.0.9", "Service": {"Port": 1, **service}})
    session = agent.put("session/create", {"Node": "ext1", "NodeChecks": ["alive"], "TTL": "1h", "Behavior": "delete"})["ID"]
    for key, value in [(f"app/bytes?flags={2 ** 64 - 1}", bytes(range(256))), ("app/empty", b""), ("app/%C3%A9/", b"x"),
                       ("plain?flags=42", b"v" * 70_000), (f"lock?acquire={session}", b"me"), ("gone", b"")]:
        agent.put("kv/" + key, value)
    agent.must("DELETE", "kv/gone")
    template = {"Type": "name_prefix_match", "Regexp": "^geo-(.*?)-([^\\-]+?)$", "RemoveEmptyTags": True}
    for query in [{"Name": "near", "DNS": {"TTL": "10s"}, "Service": {"Service": "web", "Tags": ["!v2"], "Near": "_agent"}},
                  {"Name": "geo-", "Token": MASTER, "Template": template, "Service": {"Service": "${match(1)}"}},
                  {"Session": session, "Service": {"Service": "db", "Failover": {"NearestN": 2}}}]:
        agent.must("POST", "query", query)
    agent.put("operator/autopilot/configuration", {"MaxTrailingLogs": 300, "LastContactThreshold": "1s"})
    agent.put("config", {"Kind": "service-defaults", "Name": "web"})
    return fill_acl(agent)


def fill_acl(agent):
    rules = {"names": 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }', "deleted": "",
             "app": 'key_prefix "app/" { policy = "write" } key "app/empty" { policy = "deny" }'}
    ids = {name: agent.put("acl/policy", {"Name": name, "Rules": text, "Datacenters": ["dc1"]})["ID"]
           for name, text in rules.items()}
    agent.put("acl/role", {"Name": "ops", "Policies": [{"Name": "app"}], "ServiceIdentities": [{"ServiceName": "db"}]})
    agent.put("acl/token/00000000-0000-0000-0000-000000000002", {"Policies": [{"Name": "names"}]})
    tokens = [{"Roles": [{"Name": "ops"}], "Policies": [{"Name": "deleted"}]},
              {"Policies": [{"Name": "app"}], "Local": True, "ExpirationTTL": "20h"}, {"Description": "node"}]
    if not agent.get("agent/self")["Config"]["Version"].startswith("1.7"):
        tokens[2]["NodeIdentities"] = [{"NodeName": "ext1", "Datacenter": "dc1"}]
        config = {"JWTValidationPubKeys": [PUBLIC_KEY], "ListClaimMappings": {"groups": "groups"}}
        agent.put("acl/auth-method", {"Name": "sso", "Type": "jwt", "MaxTokenTTL": "1h", "Config": config})
        agent.put("acl/binding-rule", {"AuthMethod": "sso", "BindType": "role", "BindName": "ops", "Selector": "a in list.groups"})
    secrets = [agent.put("acl/token", token)["SecretID"] for token in tokens]
    agent.must("DELETE", "acl/policy/" + ids["deleted"])
    for legacy in [{"Type": "client", "Rules": 'key "" { policy = "read" }'}, {"Type": "management", "ID": "no-uuid-secret"}]:
        secrets.append(agent.put("acl/create", legacy)["ID"])
    until(lambda: all(token["AccessorID"] for token in agent.get("acl/tokens")), "accessors of old tokens")
    return [MASTER, "anonymous", *secrets]


def answers(agent):
    """By path; without what depends on which server answers."""
    paths = ["kv/?recurse", "session/list", "query", "operator/autopilot/configuration", "acl/roles", "acl/binding-rules"]
    paths += [f"health/service/{name}" for name in ["web", "db", "mail", "proxy"]]
    paths += [f"acl/token/{token['AccessorID']}" for token in agent.get("acl/tokens")]
    builtin = ["global-management", "builtin/global-read-only"]
    paths += [f"acl/policy/{policy['ID']}" for policy in agent.get("acl/policies") if policy["Name"] not in builtin]
    paths += [f"acl/auth-method/{method['Name']}" for method in agent.get("acl/auth-methods")]
    return {path: plain(agent.get(path), RENUMBERED if path.startswith("health") else []) for path in paths}


def plain(value, skipped):
    """Without empty fields, hashes and the skipped fields, and with times in whole seconds."""
    if isinstance(value, list):
        return [plain(item, skipped) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {key: item[:19] if key.endswith("Time") else plain(item, skipped) for key, item in value.items() if key not in ["Hash", *skipped]}
    return {key: item for key, item in fields.items() if item}
