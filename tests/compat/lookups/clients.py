"""Real DNS clients. Each is a function of a resolver's address and names, and returns a set of results by name."""

import contextlib
import http.client
import os
import socket
import subprocess
from pathlib import Path

from topology import until

SOURCES = Path(__file__).resolve().parent


class Clients:
    def __init__(self, test, search=None):
        """Compiles the clients into the test's directory. Warnings are errors."""
        self.test, self.directory, self.search = test, test.folder, search
        c_flags = ["-Wall", "-Wextra", "-Werror", SOURCES / "lookup.c", "-o"]
        go = SOURCES / "lookup.go"
        for command in (
            ["gcc", *c_flags, "glibc"],
            ["musl-gcc", "-static", *c_flags, "musl"],
            ["go", "vet", go],
            ["go", "build", "-o", "go", go],
            ["javac", "-Xlint:all", "-Werror", "-d", ".", SOURCES / "Lookup.java"],
        ):
            subprocess.run(command, cwd=self.directory, env={**os.environ, "CGO_ENABLED": "0"}, check=True)
        test.assertEqual(subprocess.check_output(["gofmt", "-d", go], text=True), "")
        test.write("nsswitch.conf", "hosts: dns\n")

    def glibc(self, resolver, names):
        return self.run(resolver, "./glibc", *names)

    def musl(self, resolver, names):
        return self.run(resolver, "./musl", *names)

    def go(self, resolver, names):
        return self.run(resolver, "./go", *names)

    def node(self, resolver, names):
        return self.run(resolver, "node", SOURCES / "lookup.mjs", *names)

    def java(self, resolver, names):
        return self.run(resolver, "java", "-XX:-UsePerfData", "-Xint", "-cp", ".", "Lookup", *names)

    def run(self, resolver, *command):
        """Runs a program with a resolv.conf of its own."""
        search = f"search {self.search}\n" if self.search else ""
        lines = f"nameserver {resolver}\n{search}options timeout:30\n"
        conf = self.test.write(f"{resolver}/resolv.conf", lines)
        script = 'mount --bind "$0" /etc/resolv.conf; mount --bind nsswitch.conf /etc/nsswitch.conf; exec "$@"'
        command = ["unshare", "--mount", "sh", "-ec", script, conf, *command]
        output = subprocess.check_output(command, cwd=self.directory, env={**os.environ, "LC_ALL": "C"}, text=True)
        return {name: set(results) for name, *results in map(str.split, output.splitlines())}

    def nginx(self, resolver, names):
        """The namespace has no route to any instance, so nginx tries each address that it has, and lists them."""
        directory = f"{self.directory}/{resolver}"
        temporary = " ".join(f"{kind}_temp_path .;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        conf = self.test.write(f"{resolver}/nginx.conf", f"""
            daemon off; master_process off; user root; pid nginx.pid; events {{ }}
            http {{
                access_log off; {temporary}
                server {{
                    listen {resolver}:8080;
                    resolver {resolver};
                    add_header Tried $upstream_addr always;
                    location / {{ proxy_pass http://$host; }}
                }}
            }}
        """)
        with self.running("nginx", "-p", directory, "-e", "stderr", "-c", conf) as process:
            self.wait_for_listener(process, socket.AF_INET, (resolver, 8080))
            return {name: nginx_upstreams(resolver, name, process) for name in names}

    @contextlib.contextmanager
    def haproxy(self, resolver, slots, tcp_names):
        """`slots` has the size of each name's template. Yields a function that returns the current results."""
        stats = f"{self.directory}/{resolver}/stats"
        # A resolvers section per name has counters per name.
        sections = "".join(f"""
            resolvers {name}
                nameserver only {"tcp@" if name in tcp_names else ""}{resolver}:53
                timeout retry 3s
                accepted_payload_size {65535 if name in tcp_names else 8192}
            backend {name}
                server-template s {count} {name}{"" if name.startswith("_") else ":80"} resolvers {name}
        """ for name, count in slots.items())
        conf = self.test.write(f"{resolver}/haproxy.conf", f"""
            global
                stats socket {stats} level operator
                nbthread 1
                maxconn 400
            defaults
                timeout connect 1s
                timeout server 1s
                default-server init-addr none resolve-prefer ipv4
            {sections}\n""")
        with self.running("haproxy", "-db", "-f", conf) as process:
            self.wait_for_listener(process, socket.AF_UNIX, stats)
            try:
                yield lambda: haproxy_servers(stats, slots)
            except OSError as error:
                raise AssertionError(f"HAProxy at {resolver} failed:\n{process.said()[-2000:]}") from error

    @contextlib.contextmanager
    def running(self, *command):
        process = self.test.spawn(self.test.dc1, *command)
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    def wait_for_listener(self, process, family, address):
        def is_listening():
            self.test.assertIsNone(process.poll(), process.said())
            with socket.socket(family) as probe:
                return probe.connect_ex(address) == 0

        until(is_listening, process.args[0])


def nginx_upstreams(ip, name, process):
    with contextlib.closing(http.client.HTTPConnection(ip, 8080, timeout=60)) as connection:
        connection.request("GET", "/", headers={"Host": name})
        tried = connection.getresponse().getheader("Tried")
    if tried:
        return {upstream.rsplit(":", 1)[0].strip("[]") for upstream in tried.split(", ")}
    return {"none" if f" {name} could not be resolved (3:" in process.said() else "error"}


def haproxy_servers(stats, names):
    results = {name: set() for name in names}
    for fields in map(str.split, haproxy_show(stats, "servers state")):
        # Backend, address, and the operational state "running".
        if len(fields) > 5 and fields[5] == "2" and fields[4] != "-":
            results[fields[1]].add(fields[4])
    name = None
    for fields in map(str.split, haproxy_show(stats, "resolvers")):
        match fields:
            case ["Resolvers", "section", section]:
                name = section
            case ["nx:", count] if count != "0":
                results[name].add("none")
            case ["invalid:", count] if count != "0":
                results[name].add("error")
    return results


def haproxy_show(stats, what):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(60)
        connection.connect(stats)
        connection.sendall(f"show {what}\n".encode())
        with connection.makefile() as lines:
            return list(lines)
