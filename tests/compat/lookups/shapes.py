"""The shapes of service that clients look up, and the words for what a client got."""

import ipaddress

# The addresses at the end of the host names in `topology.CLOUD_ZONE`.
HOSTS = {"host.cloud.test": ["198.51.100.1", "2001:db8:1::1"], "cluster.cloud.test": ["198.51.100.2"]}

# The instances of each service. An instance is one address or host name, or an IPv4 and an IPv6 address.
SHAPES = {
    "ipv4": [["192.0.2.1"], ["192.0.2.2"]],
    "ipv6": [["2001:db8::1"], ["2001:db8::2"]],
    "both": [["192.0.2.3", "2001:db8::3"], ["192.0.2.4", "2001:db8::4"]],
    "host": [["host.cloud.test"]],
    "chain": [["cluster.cloud.test"]],
    "mixed": [["192.0.2.5"], ["2001:db8::5"], ["cluster.cloud.test"]],
    "meta": [["192.0.2.6"], ["192.0.2.7"]],
    "large": [[f"203.0.113.{number}"] for number in range(1, 101)],
    "capped": [[f"203.0.113.{number}"] for number in range(101, 141)],
    "down": [["192.0.2.8"]],
}

# Resolvers cache the addresses of SRV targets, which HAProxy looks up every second, but never a service.
SETTINGS = 'dns_config { answers { capped = 8 } node_ttl = "1h" }'


def register(server):
    """Registers each shape as a service with a node per instance, and as a prepared query."""
    for shape, instances in SHAPES.items():
        for number, (first, *second) in enumerate(instances):
            # Every agent's node has this key. A TXT string of 192 bytes starts with the bits of a compression pointer.
            meta = {"consul-network-segment": "", **({"a": "x" * 190, "b": "y" * 512} if shape == "meta" else {})}
            server.put("catalog/register", {
                "Node": f"{shape}{number}",
                "Address": first,
                "TaggedAddresses": {"lan_ipv4": first, "lan_ipv6": second[0]} if second else {},
                "NodeMeta": meta,
                "Service": {"Service": shape, "Port": 80},
                "Check": {"Name": "alive", "Status": "critical" if shape == "down" else "passing"},
            })
        server.must("POST", "query", {"Name": shape, "Service": {"Service": shape}})


def describe(shape, found):
    """Returns the cell of `matrix.txt` for a client's output: a set of addresses, `none` or `error`."""
    if failures := found & {"none", "error"}:
        return " and ".join([*sorted(failures), *(["addresses"] if found - failures else [])])
    if not found:
        return "empty"
    found = {str(ipaddress.ip_address(text)) for text in found}
    registered = [text for instance in SHAPES[shape] for text in instance]
    every = {ip for text in registered for ip in HOSTS.get(text, [text])}
    if found - every:
        return "wrong: " + " ".join(sorted(found - every))
    ipv4, literal = {ip for ip in every if ":" not in ip}, every & set(registered)
    subsets = {"all": every, "v4": ipv4, "IPs": literal, "v4 IPs": ipv4 & literal}
    count = str(len(found)) if len(found) <= 8 else "some"
    return next((word for word, subset in subsets.items() if subset == found), count)
