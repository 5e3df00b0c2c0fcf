"""The page `deploys`, and a change of configuration. ROUNDS says how many deploys there are."""

import collections
import os
import random
import socket

from place import LICTOR, Place, address, manual, meanwhile, short, until


class Deploys(Place):
    def test_no_request_through_unbound_fails(self):
        # Only the server has the TTL, and the drain asks the client.
        server, client = self.cluster(1, of_servers='dns_config { service_ttl { web = "2s" } }')
        self.unbound(server, 9, f'stub-zone: name: "consul" stub-addr: {server.ip}@8600')
        listening = {}

        def start(number):
            listening[number] = self.enterContext(socket.create_server((address(10 + number), 8080), backlog=4096))

        def request():
            try:
                socket.create_connection((random.choice(short(f"{address(9)}:5300", "web.service.consul")), 8080)).close()
            except (OSError, IndexError) as fault:
                return repr(fault)

        for number in 1, 2:
            start(number)
            client.put("agent/service/register", {"Name": "web", "ID": f"web-{number}", "Address": address(10 + number)})
        until(lambda: not request(), "unbound")
        drain, _, back = manual("deploys", "-drain").replace("-grace 35s", "-grace 2s").split("&&")
        with meanwhile(request) as results:
            for turn in range(int(os.environ.get("ROUNDS", 2))):
                number = 1 + turn % 2
                self.assertIn("TTL is 2s", self.sh(client, drain.replace("web", f"web-{number}")))
                listening[number].close()
                seen = len(results)
                until(lambda: len(results) > seen + 5, "requests")
                start(number)
                self.sh(client, back.replace("web", f"web-{number}"))
        print(len(results), "requests")
        self.assertEqual(set(results), {None})

    def test_shares_follow_the_weights(self):
        server = self.server(LICTOR, 1, manual("selection", "answers"))
        for weight in 1, 2:
            server.put("agent/service/register", {"Name": "web", "ID": str(weight), "Address": f"10.0.0.{weight}",
                                                  "Weights": {"Passing": weight, "Warning": 1}})
        counts = collections.Counter(short(server.dns, "-f", self.write("names", "web.service.consul\n" * 10_000)))
        print(counts)
        for ip, expected in ("10.0.0.1", 1000), ("10.0.0.2", 2000), (server.ip, 7000):
            self.assertAlmostEqual(counts[ip], expected, delta=200)

    def test_a_dry_run_says_what_a_reload_does(self):
        zone = "@ 60 SOA ns.example. h 1 60 60 60 60\n@ 60 NS ns.example.\na 60 A 10.0.0.1\n"
        files = f'zones_dir = "{os.path.dirname(self.write("zones/example.test.zone", zone))}"\n'
        web = 'service { name = "web" port = %d check { tcp = "127.0.0.1:1" interval = "%s" } }\n'
        server = self.with_files(files + web % (80, "10s"))
        self.assertEqual(server.run("reload", "-dry-run").splitlines()[0], "Nothing would change.")
        self.write("zones/example.test.zone", zone + "b 60 A 10.0.0.2\n")
        files += web % (8080, "5s") + 'ports { dns = 53 } node_name = "overridden"\n'
        self.write("conf/a.hcl", files + 'service { name = "api" }')
        preview = manual("operations", "A reload would")
        self.assertEqual(server.run("reload", "-dry-run"), preview)
        self.assertIn(preview.replace("A reload", "If the agent accepts these settings, a reload"),
                      self.sh(server, "cp -r conf new; lictor validate -diff new"))
        self.assertEqual(list(server.get("agent/services")), ["web"])
        self.assertEqual(server.run("reload").splitlines(), [
            "Configuration reload triggered", *preview.splitlines()[:4], "Applied 3 of 4; the rest needs a restart."])
        secrets = 'acl { tokens { agent = "hunter2" } } node_meta { api_key = "hunter2" }'
        os.chmod(self.write("conf/a.hcl", files + secrets), 0o600)
        self.assertEqual(server.run("reload", "-dry-run").splitlines()[:4], [
            "- service api",
            "~ setting acl.tokens.agent: differs",
            "~ setting node_meta: api_key differs",
            "~ setting ports.dns: unset → 53 (needs a restart)"])
        self.assertNotIn("hunter2", str(server.get("agent/outline?next")))
        self.write("zones/example.test.zone", zone + "b 60 A nothing\n")
        self.assertIn("example.test.zone:4", server.run("reload", "-dry-run", code=1))
