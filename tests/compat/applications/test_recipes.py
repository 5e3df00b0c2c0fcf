"""Sends requests from real clients during a deploy and a crash, and prints how many of them fail.

The commands and configurations come from the manual. Only the proxies' listen addresses and the instance's ID are
replaced. A client is a function that makes one request, and returns the name of the instance or an error message.
"""

import collections
import contextlib
import functools
import http.client
import os
import shutil
import subprocess
import sys
import unittest
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from support import ACL, LICTOR, ROOT, Place, address, at_rate, isolation, manual, short, until

SOURCES = Path(__file__).resolve().parent
GRPC_PYTHON = Path(ROOT, "target/clients/grpc/bin/python")
# Debian's nginx is too old to read SRV records.
RECENT_NGINX = Path(ROOT, "target/nginx/bin/nginx")
NGINX_PATHS = "access_log off; " + " ".join(
    f"{kind}_temp_path .;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
)
INSTANCES = {"web-1": address(11), "web-2": address(12)}
URL = "http://web.service.consul:8080/"
REQUESTS_PER_SECOND = 4
PHASE_REQUESTS_MIN = 10


class Traffic:
    """Records the results of the clients by the phase in which each request began."""

    def __init__(self, clients):
        self.clients = clients
        self.phases = {}
        self.begin_phase("before")

    def begin_phase(self, name):
        self.current = self.phases[name] = {client: [] for client in self.clients}

    def request(self, client, _number):
        results = self.current[client]
        results.append(self.clients[client]())

    def next_phase(self, name):
        self.wait_for_requests()
        self.begin_phase(name)

    def wait_for_requests(self):
        for client, results in self.current.items():
            until(lambda results=results: len(results) >= PHASE_REQUESTS_MIN, f"requests of {client}")

    def wait_for_all_instances(self, clients):
        for client in clients:
            until(lambda client=client: set(self.current[client]) >= set(INSTANCES), f"{client} uses every instance")

    def failures(self):
        return collections.Counter(
            (client, phase, result)
            for phase, clients in self.phases.items()
            for client, results in clients.items()
            for result in results
            if result not in INSTANCES
        )

    def print_table(self, title):
        print(f"\n{title:20} requests  failed")
        for client in self.clients:
            results = [result for clients in self.phases.values() for result in clients[client]]
            print(f"{client:20} {len(results):8} {sum(result not in INSTANCES for result in results):7}", flush=True)


class Recipes(Place):
    def setUp(self):
        super().setUp()
        self.assertTrue(GRPC_PYTHON.exists(), "gRPC is missing: .ci/run installs it")
        self.replace_system_file("resolv.conf", "nameserver 127.0.0.1\n")
        self.replace_system_file("nsswitch.conf", "hosts: dns\n")
        dns = 'addresses { dns = "127.0.0.1" } acl { dns_reads_all = true }'
        self.lictor = self.server(LICTOR, 1, ACL, dns, manual("integrations", "enable_truncate"))
        self.lictor.dns = "127.0.0.1:8600"
        self.processes = {}

    def replace_system_file(self, name, text):
        isolation.run(f"mount --bind {self.write(name, text)} /etc/{name}")
        self.addCleanup(isolation.run, f"umount /etc/{name}")

    def start_service(self, check_for):
        for name, ip in INSTANCES.items():
            self.start_instance(name)
            self.wait_for_http(self.processes[name], f"{ip}:8080")
            service = {"Name": "web", "ID": name, "Address": ip, "Port": 8080, "Check": check_for(ip)}
            self.lictor.put("agent/service/register", service)
        self.wait_for_dns(*INSTANCES)

    def start_instance(self, name):
        arguments = name, INSTANCES[name], manual("applications", "grpc.server")
        self.processes[name] = self.spawn(self.lictor, GRPC_PYTHON, SOURCES / "instance.py", *arguments)

    def kill_instance(self, name):
        self.processes[name].kill()
        self.processes[name].wait()

    def wait_for_dns(self, *names):
        until(lambda: self.lictor.dig("web.service.consul") == [INSTANCES[name] for name in names], f"{names} in DNS")

    def wait_for_http(self, process, host):
        def is_serving():
            self.assertIsNone(process.poll(), process.said())
            return request(host) in INSTANCES

        until(is_serving, f"{process.args[0]} at {host}")

    def start_proxies(self):
        """Returns a client for each proxy. The path of its requests is the proxy's name."""
        commands = {
            "HAProxy": self.haproxy_command,
            "nginx-fixed-port": functools.partial(self.nginx_command, "nginx", "set $web"),
        }
        if RECENT_NGINX.exists() or shutil.which("micromamba"):
            self.assertTrue(RECENT_NGINX.exists(), "a recent nginx is missing: .ci/run installs it")
            commands["nginx-SRV"] = functools.partial(self.nginx_command, RECENT_NGINX, "service=_web._tcp")
        else:
            print("micromamba is missing: nginx's recipe for SRV records is skipped")
        clients = {}
        for number, (name, command_for) in enumerate(commands.items(), 21):
            ip = address(number)
            self.wait_for_http(self.spawn(self.lictor, *command_for(ip)), ip)
            clients[name] = functools.partial(request, ip, f"/{name}")
        return clients

    def haproxy_command(self, ip, last_line=None):
        recipe = manual("integrations", "listen web").replace("bind :80", f"bind {ip}:80")
        if last_line:
            recipe = "".join([*recipe.splitlines(keepends=True)[:-1], last_line])
        return "haproxy", "-db", "-n", "100", "-f", self.write("haproxy.cfg", recipe)

    def nginx_command(self, program, part, ip):
        recipe = manual("integrations", part).replace("listen 80", f"listen {ip}:80")
        conf = self.write(f"{ip}/nginx.conf", f"""
            daemon off; master_process off; user root; pid nginx.pid; error_log stderr; events {{ }}
            http {{ {NGINX_PATHS} {recipe} }}
        """)
        return program, "-p", Path(conf).parent, "-e", "stderr", "-c", conf

    @contextlib.contextmanager
    def traffic_without_failures(self, clients):
        """Runs the clients during the block. Each must make requests in every phase, and no request may fail."""
        traffic = Traffic(clients)
        with contextlib.ExitStack() as stack:
            stack.callback(traffic.print_table, type(self).__name__)
            for client in clients:
                stack.enter_context(at_rate(REQUESTS_PER_SECOND, functools.partial(traffic.request, client)))
            yield traffic
            traffic.wait_for_requests()
        self.assertFalse(traffic.failures())


class Deploy(Recipes):
    def test_drained_deploy_fails_no_request(self):
        self.compile_clients()
        self.start_service(lambda ip: {"HTTP": f"http://{ip}:8080/", "Interval": "5s"})
        self.start_dnsmasq()
        proxies = self.start_proxies()
        token = self.lictor.put("acl/token", {"ServiceIdentities": [{"ServiceName": "web"}]})["SecretID"]
        with self.traffic_without_failures(self.start_libraries() | proxies) as traffic:
            traffic.wait_for_all_instances(["gRPC", *proxies])
            for name in INSTANCES:
                recipe = manual("deploys", "-drain").replace("-service web", f"-service {name}")
                drain, restart, resume = recipe.split("&&")
                self.assertEqual(restart.strip(), "systemctl restart web")
                traffic.next_phase(f"{name} drains")
                self.sh(self.lictor, f"export CONSUL_HTTP_TOKEN={token}\n{drain}")
                traffic.next_phase(f"{name} restarts")
                self.kill_instance(name)
                traffic.wait_for_requests()
                self.start_instance(name)
                self.sh(self.lictor, f"export CONSUL_HTTP_TOKEN={token}\n{resume}")
            traffic.next_phase("after")
            traffic.wait_for_all_instances(["gRPC", *proxies])

    def compile_clients(self):
        for command in (
            ["go", "build", "-o", "go-client", SOURCES / "client.go"],
            ["javac", "-J-XX:TieredStopAtLevel=1", "-Xlint:all", "-Werror", "-d", ".", SOURCES / "Client.java"],
        ):
            subprocess.run(command, cwd=self.folder, env={**os.environ, "CGO_ENABLED": "0"}, check=True)

    def start_dnsmasq(self):
        # A user namespace has no other user or group to change to.
        options = "--no-resolv", "--no-hosts", "--pid-file=", "--user=", "--group=", "--log-facility=-"
        conf = self.write("dnsmasq.conf", manual("resolvers", "rev-server"))
        process = self.spawn(self.lictor, "dnsmasq", "--keep-in-foreground", *options, "-C", conf)
        until(lambda: process.poll() is not None or short("127.0.0.1:53", "web.service.consul"), "dnsmasq")
        self.assertIsNone(process.poll(), process.said())

    def start_libraries(self):
        """Returns the clients that use the system's resolver."""
        java = "java", "-XX:-UsePerfData", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", "."
        properties = self.write("dns.security", manual("applications", "networkaddress.cache.ttl"))
        return {
            "curl": curl,
            "Go": self.start_client("./go-client", URL),
            "Java": self.start_client(*java, "Client", URL),
            "Java-short-cache": self.start_client(*java, f"-Djava.security.properties={properties}", "Client", URL),
            "gRPC": self.start_client(GRPC_PYTHON, SOURCES / "grpc_client.py", manual("applications", "round_robin")),
        }

    def start_client(self, *command):
        """Starts a program that makes a request for each line of input."""
        process = subprocess.Popen(command, cwd=self.folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.enterContext(process)
        self.addCleanup(process.kill)

        def client():
            print(file=process.stdin, flush=True)
            return process.stdout.readline().strip()

        return client


class Crash(Recipes):
    def test_proxies_fail_no_request_after_a_crash(self):
        # With a TTL check, the test decides how long the crashed instance stays in DNS.
        self.start_service(lambda _ip: {"TTL": "1h", "Status": "passing"})
        proxies = self.start_proxies()
        with self.traffic_without_failures(proxies) as traffic:
            traffic.wait_for_all_instances(proxies)
            traffic.wait_for_requests()
            self.assertEqual(request(f"{INSTANCES['web-1']}:8080", "/hang", "POST"), "web-1")
            output = self.processes["web-1"].said
            until(lambda: all(f"hanging in /{name}" in output() for name in proxies), "requests in flight")
            traffic.next_phase("the crashed instance is in DNS")
            self.kill_instance("web-1")
            traffic.next_phase("its check fails")
            self.lictor.put("agent/check/fail/service:web-1")
            self.wait_for_dns("web-2")
            traffic.next_phase("it recovers")
            self.start_instance("web-1")
            self.wait_for_http(self.processes["web-1"], f"{INSTANCES['web-1']}:8080")
            self.lictor.put("agent/check/pass/service:web-1")
            traffic.wait_for_all_instances(proxies)


def curl():
    result = subprocess.run(["curl", "-q", "-sS", "--max-time", "60", URL], capture_output=True, text=True)
    return result.stderr or result.stdout


def request(host, path="/", method="GET"):
    """Makes one request on a new connection, and never retries it."""
    try:
        with contextlib.closing(http.client.HTTPConnection(host, timeout=60)) as connection:
            connection.request(method, path)
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else f"status {response.status}"
    except (OSError, http.client.HTTPException) as error:
        return repr(error)


def main():
    assert isolation.isolate(), "the system allows no namespaces"
    isolation.run("ip link set lo up")
    # The machine's nscd and HTTP proxy are outside of the namespace.
    if Path("/var/run/nscd").is_dir():
        isolation.run("mount -t tmpfs none /var/run/nscd")
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    unittest.main()


if __name__ == "__main__":
    main()
