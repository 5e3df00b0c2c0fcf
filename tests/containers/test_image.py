#!/usr/bin/env python3
"""Builds the image with .docker/build, and runs it with the commands and the Compose file of the manual.

Nothing is pulled: the base image consists of this machine's programs, and a small web server stands in for nginx.
LICTOR selects the program, and COMPOSE another implementation of `docker compose` than `docker-compose`.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

import engines
from support import LICTOR, PATIENCE, ROOT, NotReady, manual, short, until

BASE = "localhost/base"
READY = "==> Consul agent running!"
SERVER = ("agent", "-server", "-bootstrap")
# The programs that the Dockerfile, the entry script and the tests run in the image.
BASE_PROGRAMS = "cat chmod chown curl find id install jq ln mkdir mktemp rm setpriv sh sleep stat tini wget".split()


class ImageTest(engines.EngineTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        directory = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        # These wrappers make the manual's commands use the test's engine.
        client = shlex.join(cls.engine.client_command())
        compose = shlex.quote(os.environ.get("COMPOSE", "docker-compose"))
        wrapper = directory / "docker"
        wrapper.write_text(f'#!/bin/sh\n[ "$1" != compose ] || {{ shift; exec {compose} "$@"; }}\nexec {client} "$@"\n')
        wrapper.chmod(0o755)
        cls.environment = {**cls.engine.environment, "PATH": f"{directory}:{os.environ['PATH']}"}

        archive = write_base_archive(directory)
        path = "ENV PATH=/usr/local/bin:/usr/bin:/bin"
        cls.engine.cli("import", "-c", path, archive, BASE)
        httpd = 'CMD ["busybox", "httpd", "-f", "-p", "80", "-h", "/www"]'
        cls.engine.cli("import", "-c", path, "-c", httpd, archive, "nginx")
        subprocess.run(["strip", "-o", directory / "program", LICTOR], check=True)
        build = [Path(ROOT, ".docker/build"), "--base", BASE, directory / "program"]
        result = subprocess.run(build, env=cls.environment, capture_output=True, text=True, timeout=PATIENCE)
        assert result.returncode == 0, result.stdout + result.stderr

    def shell(self, line, check=True):
        """Runs a command of the manual in the test's directory, and returns its output."""
        result = subprocess.run(
            ["sh", "-ec", line], env=self.environment, cwd=self.folder, text=True, timeout=PATIENCE,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )
        self.assertTrue(not check or result.returncode == 0, f"{line}\n{result.stdout}")
        return result.stdout

    def wait_for_output(self, line, pattern):
        output = ""

        def matches():
            nonlocal output
            output = self.shell(line, check=False)
            return re.search(pattern, output, re.S)

        try:
            until(matches, f"`{pattern}` from `{line}`")
        except NotReady as error:
            self.fail(f"{error}\n{output}")

    def start(self, *flags, command=()):
        """Starts the image, waits until the agent is ready, and returns the container's ID."""
        container = self.engine.cli("run", "-d", *flags, "lictor", *command)
        self.wait_until_ready(container)
        return container

    def wait_until_ready(self, container, starts=1):
        def is_ready():
            is_running = self.engine.inspect(container)["State"]["Running"]
            log = self.shell(f"docker logs {container}")
            self.assertTrue(is_running, log)
            return log.count(READY) == starts

        until(is_ready, "the agent in the container")

    def debug_config(self, container):
        response = self.engine.cli("exec", container, "curl", "-sS", "http://127.0.0.1:8500/v1/agent/self")
        return json.loads(response)["DebugConfig"]

    def processes(self, container):
        """Returns the fields of /proc/PID/status for each process of the container, with process 1 first."""
        processes = []
        pending = [self.engine.inspect(container)["State"]["Pid"]]
        while pending:
            directory = Path("/proc", str(pending.pop()))
            try:
                lines = (directory / "status").read_text().splitlines()
                for children in directory.glob("task/*/children"):
                    pending += children.read_text().split()
            except (FileNotFoundError, ProcessLookupError):
                continue
            processes.append({name: value.split() for name, value in (line.split(":", 1) for line in lines)})
        return processes

    def assert_runs_as(self, container, uid, gid):
        actual = [(*it["Name"], {*it["Uid"]}, {*it["Gid"]}) for it in self.processes(container)]
        self.assertEqual(actual, [(name, {str(uid)}, {str(gid)}) for name in ("tini", "lictor")])

    def assert_stops_cleanly(self, container):
        self.engine.cli("stop", "-t", str(PATIENCE // 2), container)
        self.assertEqual(self.engine.inspect(container)["State"]["ExitCode"], 0)

    def check_quick_start(self):
        build, run, dig, members = manual("containers", "--name lictor").splitlines()
        self.assertEqual(build, ".docker/build")
        self.shell(run)
        self.wait_until_ready("lictor")
        # Testcontainers sends its first request as soon as it has seen the line, so these are not retried.
        self.assertIn("ANSWER: 1,", self.shell(dig))
        self.assertRegex(self.shell(members), r"alive +server")
        self.assert_runs_as("lictor", 100, 1000)
        self.assertEqual(self.processes("lictor")[1]["Groups"], ["1000"])
        self.assert_stops_cleanly("lictor")


class DockerImage(ImageTest):
    def test_quick_start(self):
        self.check_quick_start()

    def test_first_argument_selects_the_program(self):
        def run(*command):
            return self.shell(f"docker run --rm --network none lictor {shlex.join(command)}")

        for command in ["version"], ["-version"], ["consul", "version"]:
            self.assertRegex(run(*command), r"v\d+\.\d+\.\d+")
        self.assertEqual(run("sh", "-c", 'echo "$0"', "two words"), "two words\n")

    def test_environment_configures_the_agent(self):
        container = self.start(
            "-e", "CONSUL_CONFIG_DIR=/config", "-e", "CONSUL_DATA_DIR=/data",
            "-e", 'CONSUL_LOCAL_CONFIG={"datacenter": "local", "node_name": "local"}',
            "-v", self.write("z.json", '{"node_name": "last"}') + ":/config/z.json:ro",
            "-e", "CONSUL_BIND_INTERFACE=eth0",
            "-e", "CONSUL_CLIENT_INTERFACE=missing", "-e", "CONSUL_CLIENT=-client 0.0.0.0",
            "-e", "CONSUL_UID=1234", "-e", "CONSUL_GID=5678", "--group-add", "4321",
            command=SERVER,
        )
        config = self.debug_config(container)
        address = self.engine.inspect(container)["NetworkSettings"]["IPAddress"]
        self.assertEqual(
            [config[key] for key in ("Datacenter", "NodeName", "DataDir", "BindAddr", "ClientAddrs")],
            ["local", "last", "/data", address, ["0.0.0.0"]],
        )
        self.assert_runs_as(container, 1234, 5678)
        self.assertEqual(self.processes(container)[1]["Groups"], ["4321", "5678"])

    def test_missing_interface_is_an_error(self):
        output = self.shell("docker run --rm -e CONSUL_CLIENT_INTERFACE=missing lictor agent -dev || echo exit $?")
        self.assertRegex(output, r"(?s)missing.*yields no address.*exit 1\n")

    def test_data_that_root_wrote_stays_usable(self):
        mounts = "-v", f"{self.folder}/data:/consul/data", "-v", f"{self.folder}/config:/consul/config", "-h", "n1"
        local = "-e", 'CONSUL_LOCAL_CONFIG={"server": true, "bootstrap": true}'
        container = self.start(*mounts, *local, "-e", "CONSUL_DISABLE_PERM_MGMT=", command=["agent"])
        self.assert_runs_as(container, 0, 0)
        self.engine.cli("exec", container, "consul", "kv", "put", "key", "value")
        self.assert_stops_cleanly(container)

        container = self.start(*mounts, *local, command=["agent"])
        self.assert_runs_as(container, 100, 1000)
        self.wait_for_output(f"docker exec {container} consul kv get key", "^value\n$")
        self.assertEqual(Path(self.folder, "config/local.json").stat().st_uid, 100)

    def test_runs_without_root(self):
        container = self.shell(manual("containers", "--read-only")).strip()
        self.wait_until_ready(container)
        self.assert_runs_as(container, 100, 1000)
        self.assert_runs_as(self.start("--user", "1234", command=SERVER), 1234, 0)

    def test_local_config_works_on_a_read_only_file_system(self):
        container = self.start("--read-only", "-e", 'CONSUL_LOCAL_CONFIG={"datacenter": "local"}')
        self.assertEqual(self.debug_config(container)["Datacenter"], "local")

    def test_port_53_needs_the_variable(self):
        flags, command = ("--sysctl", "net.ipv4.ip_unprivileged_port_start=1024"), ("agent", "-dev", "-dns-port", "53")
        output = self.shell(shlex.join(["docker", "run", "--rm", *flags, "lictor", *command]), check=False)
        self.assertIn("permission denied", output.lower())
        self.assert_runs_as(self.start(*flags, "-e", "CONSUL_ALLOW_PRIVILEGED_PORTS=", command=command), 100, 1000)

    def test_timed_out_checks_leave_no_zombies(self):
        # Each check times out with a child, which is orphaned when the agent kills the process group.
        script = "sleep 600 & echo $! >>/consul/data/children; wait"
        check = {"args": ["sh", "-c", script], "interval": "1s", "timeout": "300ms"}
        config = {"enable_local_script_checks": True, "checks": [{"name": f"c{n}", **check} for n in range(50)]}
        container = self.start("-e", f"CONSUL_LOCAL_CONFIG={json.dumps(config)}", "-v", f"{self.folder}:/consul/data")
        until(lambda: len(self.read("children").split()) >= 100, "100 script checks")
        children = set(self.read("children").split())
        until(lambda: not children & {it["NSpid"][-1] for it in self.processes(container)}, "the reaping of children")

    def test_label_registers_a_container(self):
        agent, run, dig = manual("containers", "-dev -containers").splitlines()
        process = subprocess.Popen(shlex.split(agent)[:-1], env=self.environment, stdout=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        port = self.engine.published_port(self.shell(run).strip())
        self.wait_for_output(dig, rf"SRV\s+\d+ \d+ {port} ")

    def test_readme_example_reaches_the_container(self):
        readme = Path(ROOT, "README.md").read_text()
        (block,) = re.findall(r"```sh\n(lictor agent -dev -containers.*?)```", readme, re.S)
        agent, run, curl = block.splitlines()
        process = subprocess.Popen(shlex.split(agent)[:-1], env=self.environment, stdout=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        self.shell(run)
        self.wait_for_output(curl, "hello")

    def test_group_add_grants_the_socket(self):
        self.addCleanup(os.chown, self.engine.socket, -1, self.engine.socket.stat().st_gid)
        os.chown(self.engine.socket, -1, 4321)
        self.engine.run("web", "-p", "80", "-l", "SERVICE_NAME=web")
        socket = "-v", f"{self.engine.socket}:/engine.sock", "-e", "DOCKER_HOST=unix:///engine.sock"
        user = "--user", "100", "--group-add", "4321"
        container = self.start(*socket, *user, command=("agent", "-dev", "-containers"))
        self.wait_for_output(f"docker exec {container} lictor catalog services", "web")

    def test_containers_resolve_through_an_agent_on_the_host(self):
        config = self.write("dns.hcl", manual("containers", "172.17.0.1"))
        agent = self.agent(LICTOR, 1)
        agent.flags = ["-dev", "-config-file", config]
        agent.start().ready()
        url = "http://consul.service.consul:8500/v1/status/leader"
        self.assertEqual(self.engine.cli("run", "--dns", "172.17.0.1", BASE, "curl", "-sS", url), '"10.0.0.1:8300"')

    def test_compose_file(self):
        text, count = re.subn('"/var/run/docker.sock:', f'"{self.engine.socket}:', manual("containers", "x-server"))
        self.assertEqual(count, 1)
        self.write("compose.yaml", text)
        commands = manual("containers", "docker compose up").replace(" exec ", " exec -T ")
        up, list_peers, dig, curl = commands.splitlines()
        self.shell(up)
        self.wait_for_output(list_peers, r"(server\d [^\n]* true.*){3}")
        self.wait_for_output(dig, "ANSWER: 2,")
        self.assertEqual(self.shell(curl), "hello\n")
        # The agent forwards other names to the engine's resolver.
        until(lambda: short("127.0.0.1:8600", "server1"), "a forwarded name")


class PodmanImage(ImageTest):
    engine_type = engines.Podman

    def test_quick_start(self):
        self.check_quick_start()


def write_base_archive(directory):
    """Writes a root file system with `BASE_PROGRAMS`, their libraries, busybox and a page. Returns its path."""
    root = directory / "root"
    for name in "bin", "etc/ssl/certs", "usr/local/bin", "www":
        (root / name).mkdir(parents=True)
    programs = [shutil.which(name) for name in BASE_PROGRAMS]
    for program in *programs, engines.PACKAGES / "bin/busybox":
        shutil.copy(program, root / "bin")
    linked = subprocess.run(["ldd", LICTOR, *programs], capture_output=True, text=True, check=True).stdout
    for library in set(re.findall(r"(/\S+) \(0x", linked)):
        copy = root / library.lstrip("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, copy)
    (root / "etc/passwd").write_text("root:x:0:0::/:/bin/sh\n")
    (root / "etc/group").write_text("root:x:0:\n")
    (root / "www/index.html").write_text("hello\n")
    return shutil.make_archive(directory / "base", "tar", root)


if __name__ == "__main__":
    engines.main()
