"""Every client looks up every shape of service, directly and behind each resolver. `matrix.txt` has the results."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import shapes
from clients import Clients
from topology import Topology, bind_forward, main, unbound_forward, unbound_stub, until_or_deadline

# A client agent answers the first from its own copy, and forwards the others to a server.
SUFFIXES = ["service.consul", "query.consul", "service.dc2.consul"]


def expected_rows():
    """Returns the cells of `matrix.txt` by client and route."""
    lines = Path(__file__).with_name("matrix.txt").read_text().splitlines()
    header, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines if line.startswith("|"))
    assert header[2:] == list(shapes.SHAPES), header
    return {(client, route): cells for client, routes, *cells in rows for route in routes.split(", ")}


def name_of(client, shape, suffix):
    return f"_{shape}._tcp.{suffix}" if client.endswith("SRV") else f"{shape}.{suffix}"


def row_of(client, results):
    """Returns a cell per shape. It lists the result for each suffix if they differ."""
    def cell(shape):
        words = [shapes.describe(shape, results[name_of(client, shape, suffix)]) for suffix in SUFFIXES]
        return words[0] if len(set(words)) == 1 else "/".join(words)

    return [cell(shape) for shape in shapes.SHAPES]


class Matrix(Topology):
    def test_every_client_gets_the_expected_addresses(self):
        self.expected = expected_rows()
        with ThreadPoolExecutor(4) as pool:
            self.start_agents(shapes.SETTINGS)
            registered = pool.map(shapes.register, [self.dc1, self.dc2])
            self.clients = Clients(self)
            list(registered)
            for role, agent in ("server", self.dc1), ("client agent", self.client):
                routes = self.start_routes(agent.ip)
                tables = pool.map(self.run_clients, routes, routes.values())
                found = {key: row for table in tables for key, row in table.items()}
                with self.subTest(role):
                    self.assertEqual(found.keys(), self.expected.keys())
                    wrong = [f"{key}: {' | '.join(row)}" for key, row in found.items() if row != self.expected[key]]
                    if wrong:
                        self.fail("these rows differ from matrix.txt:\n" + "\n".join(wrong))

    def start_routes(self, agent):
        """Starts the resolvers as the manual configures them, and returns the address of each route."""
        return {
            "direct": agent,
            "BIND": self.start_bind(bind_forward("consul", agent) + bind_forward(".", self.recursor)),
            "unbound": self.start_unbound(unbound_stub("consul", agent) + unbound_forward(".", self.recursor)),
            "dnsmasq": self.start_dnsmasq([f"server=/consul/{agent}", f"server={self.recursor}"]),
        }

    def run_clients(self, route, resolver):
        def names(client):
            return [name_of(client, shape, suffix) for shape in shapes.SHAPES for suffix in SUFFIXES]

        clients = self.clients
        programs = {
            "glibc": clients.glibc,
            "musl": clients.musl,
            "Java": clients.java,
            "Node": clients.node,
            "nginx": clients.nginx,
            "Go": clients.go,
            "Go SRV": clients.go,
        }
        rows = {(client, route): row_of(client, run(resolver, names(client))) for client, run in programs.items()}
        for client in "HAProxy", "HAProxy SRV":
            rows[client, route] = self.run_haproxy(client, route, resolver)
        return rows

    def run_haproxy(self, client, route, resolver):
        """Returns the row as soon as it is the expected one, or else at the deadline."""
        slots = {
            name_of(client, shape, suffix): len(instances) + 3
            for shape, instances in shapes.SHAPES.items() for suffix in SUFFIXES
        }
        rows = []

        def is_expected():
            rows.append(row_of(client, results()))
            return rows[-1] == self.expected[client, route]

        # The resolvers limit UDP answers to 1,232 bytes, and HAProxy does not retry over TCP.
        tcp_names = [name for name, count in slots.items() if count > 10 and route != "direct"]
        with self.clients.haproxy(resolver, slots, tcp_names) as results:
            until_or_deadline(is_expected)
        return rows[-1]


main()
