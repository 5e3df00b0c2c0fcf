"""BIND and unbound send only some suffixes to an agent. They must accept its negative answers, and cache them."""

import itertools

import dns.rcode
import dns.rdatatype
from topology import Topology, bind_forward, bind_static_stub, main, query, unbound_forward, unbound_stub

# Each group has resolvers of its own, because the longest suffix wins. It maps suffixes to names with only an A record.
SUFFIX_GROUPS = [
    {"consul": "web.service.consul", "example.test": "web.service.dc1.example.test"},
    {
        "service.consul": "web.service.consul",
        "node.consul": "m1.node.consul",
        "query.consul": "web.query.consul",
        "dc1.consul": "web.service.dc1.consul",
        "dc2.consul": "web.service.dc2.consul",
        "dc.consul": "web.service.dc1.dc.consul",
        "service.example.test": "web.service.example.test",
        "dc1.example.test": "web.service.dc1.example.test",
    },
    {
        "service.dc1.consul": "web.service.dc1.consul",
        "service.dc2.consul": "web.service.dc2.consul",
        "query.dc1.consul": "failover.query.dc1.consul",
        "addr.dc2.consul": "c0000201.addr.dc2.consul",
        "dc1.dc.consul": "web.service.dc1.dc.consul",
        "service.dc1.example.test": "web.service.dc1.example.test",
    },
]

STRICT = "qname-minimisation: yes qname-minimisation-strict: yes harden-below-nxdomain: yes\n"


class Suffixes(Topology):
    def test_negative_answers_are_accepted_and_cached(self):
        # Nothing expires while the test runs.
        self.start_agents('alt_domain = "example.test" dns_config { soa { min_ttl = 3600 } }')
        for server, services in (self.dc1, ["web"]), (self.dc2, ["web", "remote"]):
            for service in services:
                server.put("catalog/register", {"Node": "n", "Address": "192.0.2.1", "Service": {"Service": service}})
        for name, service in ("web", "web"), ("failover", "remote"):
            definition = {"Service": service, "Failover": {"Datacenters": ["dc2"]}}
            self.dc1.must("POST", "query", {"Name": name, "Service": definition})
        cases = list(self.start_resolvers())

        for label, ip, suffix, name in cases:
            with self.subTest(label, suffix=suffix):
                self.assert_negative_answers(ip, suffix, name)
                self.assert_answer(ip, name, "A", "NOERROR", ["A"])
                self.assert_answer(ip, suffix, "SOA", "NOERROR", ["SOA"])
                # The resolver has not mistaken any of these answers for a delegation.
                self.assertEqual(query(ip, suffix, "NS").rcode(), dns.rcode.NOERROR)
                self.assert_answer(ip, name, "MX", "NOERROR", [])

        for agent in self.dc1, self.dc2, self.client:
            agent.kill()
        for label, ip, suffix, name in cases:
            with self.subTest(f"{label}, from its cache", suffix=suffix):
                self.assert_negative_answers(ip, suffix, name)

    def start_resolvers(self):
        modes = [
            (self.start_bind, "", bind_forward),
            (self.start_bind, "", bind_static_stub),
            (self.start_unbound, "", unbound_forward),
            (self.start_unbound, STRICT, unbound_stub),
        ]
        agents = {"server": self.dc1, "client agent": self.client}
        for (start, options, zone), role, group in itertools.product(modes, agents, SUFFIX_GROUPS):
            ip = start(options + "".join(zone(suffix, agents[role].ip) for suffix in group))
            for suffix, name in group.items():
                yield f"{zone.__name__} to a {role}", ip, suffix, name

    def assert_negative_answers(self, ip, suffix, name):
        missing = "missing." + name.split(".", 1)[1]
        for response in (
            self.assert_answer(ip, name, "AAAA", "NOERROR", []),
            self.assert_answer(ip, missing, "A", "NXDOMAIN", []),
        ):
            owners = [str(rrset.name) for rrset in response.authority if rrset.rdtype == dns.rdatatype.SOA]
            self.assertTrue(owners and owners[0].endswith(suffix + "."), response)

    def assert_answer(self, ip, name, qtype, rcode, types):
        response = query(ip, name, qtype)
        found = dns.rcode.to_text(response.rcode()), [dns.rdatatype.to_text(rrset.rdtype) for rrset in response.answer]
        self.assertEqual(found, (rcode, types), response)
        return response


main()
