"""Checks which instances receive the requests when the manual's proxies serve a standby or a canary."""

import collections
import shutil
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "applications"))
sys.path.append(str(Path(__file__).resolve().parents[2]))
from support import address, manual, until
from test_recipes import RECENT_NGINX, Recipes, main, request

PROXY = address(21)
SAMPLE_REQUESTS = 40


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(self.server.name.encode())


class Selection(Recipes):
    def test_haproxy_uses_a_standby_only_without_a_primary(self):
        self.check_standby(self.haproxy_command(PROXY, manual("integrations", "resolve-prefer")))

    def test_nginx_with_a_fixed_port_uses_a_standby_only_without_a_primary(self):
        self.check_standby(self.nginx_command("nginx", "set $web", PROXY))

    def test_nginx_with_srv_records_prefers_the_primary(self):
        primaries = self.check_standby(self.nginx_srv_command())
        # nginx fails over by itself, although the primaries' checks still pass.
        for primary in primaries:
            primary.shutdown()
            primary.server_close()
        self.wait_for_instances("standby")

    def test_haproxy_gives_a_canary_its_share(self):
        self.check_canary(self.haproxy_command(PROXY))

    def test_nginx_gives_a_canary_its_share(self):
        self.check_canary(self.nginx_srv_command())

    def check_standby(self, command):
        """Fails over and back, and returns the primaries' HTTP servers."""
        primaries = [self.add_instance("first", 11), self.add_instance("second", 12)]
        self.add_instance("standby", 13, 'service { name = "web" port = 8080 priority = 2 }')
        self.spawn(self.lictor, *command)
        self.wait_for_instances("first", "second")
        for action, name, expected in (
            ("fail", "first", ["second"]),
            ("fail", "second", ["standby"]),
            ("pass", "first", ["first"]),
            ("pass", "second", ["first", "second"]),
        ):
            self.lictor.put(f"agent/check/{action}/service:{name}")
            self.wait_for_instances(*expected)
        return primaries

    def check_canary(self, command):
        stable = manual("integrations", "weights {")
        self.add_instance("stable", 11, stable)
        self.add_instance("canary", 12, stable.replace("2304", "256"))
        self.spawn(self.lictor, *command)
        until(lambda: sample() == {"stable": 36, "canary": 4}, "the canary receives a tenth of the requests")
        self.register("canary", 12, stable)
        until(lambda: sample() == {"stable": 20, "canary": 20}, "the proxy follows the new weight")

    def nginx_srv_command(self):
        if not RECENT_NGINX.exists() and not shutil.which("micromamba"):
            self.skipTest("micromamba is missing, so .ci/run cannot install a recent nginx")
        return self.nginx_command(RECENT_NGINX, "service=_web._tcp", PROXY)

    def add_instance(self, name, number, definition='service { name = "web" port = 8080 }'):
        server = self.enterContext(HTTPServer((address(number), 8080), Handler))
        server.name = name
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        self.addCleanup(server.shutdown)
        self.register(name, number, definition)
        until(lambda: name in str(self.lictor.get("health/service/web?passing")), f"{name} is in the catalog")
        return server

    def register(self, name, number, definition):
        keys = f'id = "{name}" address = "{address(number)}" check {{ ttl = "1h" status = "passing" }}'
        self.write("web.hcl", definition.replace("service {", f"service {{ {keys}"))
        self.sh(self.lictor, "lictor services register web.hcl")

    def wait_for_instances(self, *names):
        until(lambda: set(sample()) == set(names), f"all requests go to {names}")


def sample():
    return collections.Counter(request(PROXY) for _ in range(SAMPLE_REQUESTS))


main()
