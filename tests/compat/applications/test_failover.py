"""Checks that the manual's proxies move busy keep-alive clients from `web-1` to `web-2` in a failover.

`web-1` keeps running and never closes a connection, so a proxy that reuses its connections fails the test.
"""

import contextlib
import http.client
import re
import shutil
import socket
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from support import MASTER, ROOT, address, manual, until
from test_recipes import INSTANCES, NGINX_PATHS, RECENT_NGINX, Recipes, main

TRAEFIK = Path(ROOT, "target/traefik/bin/traefik")
PROXY = address(21)
CLIENTS = 4
SAMPLE_REQUESTS = 20


class KeepAliveClient(http.client.HTTPConnection):
    """Sends all requests on one connection. Like a connection pool, it reconnects if the proxy closes that one."""

    def __init__(self):
        super().__init__(PROXY, timeout=60)
        self.connections = 0

    def connect(self):
        self.connections += 1
        super().connect()

    def __call__(self):
        for _attempt in range(2):
            try:
                self.request("GET", "/", headers={"Host": "web.example.com"})
                response = self.getresponse()
                body = response.read().decode()
                return body if response.status == 200 else f"status {response.status}"
            except (OSError, http.client.HTTPException) as error:
                self.close()
                failure = repr(error)
        return failure


class Failover(Recipes):
    def setUp(self):
        super().setUp()
        for name, ip in INSTANCES.items():
            self.start_instance(name)
            self.wait_for_http(self.processes[name], f"{ip}:8080")
        self.tags = []

    def test_haproxy_with_srv_records(self):
        self.check_standby(self.haproxy_command(PROXY))

    def test_haproxy_with_srv_records_follows_the_address_of_a_node(self):
        def register_node(name):
            service = {"Service": "web", "Port": 8080}
            self.lictor.put("catalog/register", {"Node": "host", "Address": INSTANCES[name], "Service": service})

        register_node("web-1")
        self.spawn(self.lictor, *self.haproxy_command(PROXY))
        self.check_failover(lambda: register_node("web-2"))

    def test_haproxy_with_address_records(self):
        self.check_standby(self.haproxy_command(PROXY, manual("integrations", "resolve-prefer")))

    def test_haproxy_in_tcp_mode_closes_connections_when_the_tag_moves(self):
        def move_tag():
            self.register("web-2", Tags=["primary"])
            self.register("web-1")

        self.register("web-1", Tags=["primary"])
        self.register("web-2")
        self.spawn(self.lictor, *self.haproxy_tcp_command())
        self.check_failover(move_tag, reconnects=1)

    def test_haproxy_in_tcp_mode_with_address_records_needs_the_runtime_api(self):
        def fail_over_and_close_connections():
            self.fail_primary()
            wait_for_new_connections("web-2")
            self.assert_clients_use("web-1")
            page = Path(ROOT, "src/manual/integrations.md").read_text()
            (command,) = re.findall(r"`(shutdown sessions [^`]*)`", page)
            with socket.socket(socket.AF_UNIX) as api:
                api.connect(f"{self.folder}/api")
                api.sendall(f"{command}\n".encode())
                self.assertEqual(api.recv(1024).strip(), b"")

        self.register("web-1")
        last_line = manual("integrations", "resolve-prefer").replace("template web", "template db")
        self.spawn(self.lictor, *self.haproxy_tcp_command(f"{last_line.rstrip()} check\n"))
        self.check_failover(fail_over_and_close_connections, reconnects=1)

    def test_nginx_with_srv_records(self):
        self.require_from_conda(RECENT_NGINX)
        self.check_standby(self.nginx_command(RECENT_NGINX, "service=_web._tcp", PROXY))

    def test_nginx_with_address_records(self):
        self.check_standby(self.nginx_command("nginx", "set $web", PROXY))

    def test_nginx_with_the_template_of_consul_template(self):
        def fail_over_and_reload():
            self.fail_primary()
            self.render_template()
            self.sh(self.lictor, f"nginx -p . -e stderr -c {conf} -s reload")
            until(lambda: "exited with code 0" in nginx.said(), "the old worker exits")

        self.register("web-1")
        self.render_template()
        # A graceful reload needs the master process, which `nginx_command` disables.
        conf = self.write("nginx.conf", f"""
            daemon off; user root; pid nginx.pid; error_log stderr notice; events {{ }}
            http {{
                {NGINX_PATHS} include web.conf;
                server {{ listen {PROXY}:80; location / {{ proxy_pass http://web; }} }}
            }}
        """)
        nginx = self.spawn(self.lictor, "nginx", "-p", self.folder, "-e", "stderr", "-c", conf)
        # SIGKILL would leave the worker running.
        self.addCleanup(nginx.wait)
        self.addCleanup(nginx.terminate)
        self.check_failover(fail_over_and_reload, reconnects=1)

    def test_traefik(self):
        self.require_from_conda(TRAEFIK)
        self.tags = re.findall(r'"(.*?)"', manual("integrations", "traefik.enable"))
        recipe = manual("integrations", "consulCatalog").replace('":80"', f'"{PROXY}:80"')
        recipe = recipe.replace("127.0.0.1:8500", self.lictor.http).replace("<SecretID>", MASTER)
        conf = self.write("traefik.yml", recipe + "global: { checkNewVersion: false }\n")
        self.check_standby([TRAEFIK, "--configFile", conf])

    def check_standby(self, command):
        self.register("web-1")
        self.spawn(self.lictor, *command)
        self.check_failover(self.fail_primary)

    def check_failover(self, fail_over, reconnects=0):
        """Checks that no open connection reaches `web-1` once the proxy sends new connections to `web-2`."""
        wait_for_new_connections("web-1")
        clients = {f"client-{n}": self.enterContext(contextlib.closing(KeepAliveClient())) for n in range(CLIENTS)}
        with self.traffic_without_failures(clients) as self.traffic:
            self.assert_clients_use("web-1")
            self.traffic.begin_phase("failover")
            started = time.monotonic()
            fail_over()
            wait_for_new_connections("web-2")
            print(f"\n{self.id()}: the failover took {time.monotonic() - started:.1f} s")
            self.assert_clients_use("web-2")
        self.assertEqual([client.connections for client in clients.values()], [1 + reconnects] * CLIENTS)

    def assert_clients_use(self, name):
        self.traffic.begin_phase(f"phase {len(self.traffic.phases)}, at {name}")
        self.traffic.wait_for_requests()
        self.assertEqual({result for results in self.traffic.current.values() for result in results}, {name})

    def fail_primary(self):
        # The standby registers only now, because some of the proxies ignore priorities.
        self.register("web-2", Priority=2)
        self.lictor.put("agent/check/fail/service:web-1")
        self.wait_for_dns("web-2")

    def register(self, name, **fields):
        service = {"Name": "web", "ID": name, "Address": INSTANCES[name], "Port": 8080, "Tags": self.tags}
        self.lictor.put("agent/service/register", service | {"Check": {"TTL": "1h", "Status": "passing"}} | fields)
        until(lambda: name in str(self.lictor.get("health/service/web?passing")), f"{name} is in the catalog")

    def haproxy_tcp_command(self, last_line=None):
        resolvers = manual("integrations", "listen web").split("listen web")[0]
        recipe = manual("integrations", "mode tcp").replace("bind :5432", f"bind {PROXY}:80").replace("_db.", "_web.")
        if last_line:
            recipe = "".join([*recipe.splitlines(keepends=True)[:-1], last_line])
        api = f"global\n    stats socket {self.folder}/api level admin\n"
        return "haproxy", "-db", "-n", "100", "-f", self.write("haproxy.cfg", api + resolvers + recipe)

    def render_template(self):
        """Expands the template's `range` in place of consul-template, which neither Debian nor conda-forge packages."""
        head, line, _without_instances, tail = re.split(r"\n\{\{- .*? \}\}", manual("integrations", "range service"))
        services = [entry["Service"] for entry in self.lictor.get("health/service/web?passing")]
        lines = [re.sub(r"\{\{ \.(\w+) \}\}", r"%(\1)s", line) % service for service in services]
        self.write("web.conf", "".join([head, *lines, tail]))

    def require_from_conda(self, program):
        if not program.exists() and not shutil.which("micromamba"):
            self.skipTest(f"micromamba is missing, so .ci/run cannot install {program.name}")
        self.assertTrue(program.exists(), f"{program.name} is missing: .ci/run installs it")


def wait_for_new_connections(name):
    def request():
        with contextlib.closing(KeepAliveClient()) as client:
            return client()

    until(lambda: all(request() == name for _ in range(SAMPLE_REQUESTS)), f"new connections reach only {name}")


main()
