"""Runs a real Docker engine or Podman for tests, from the Debian packages that .ci/run unpacks.

`isolate()` re-executes the whole program in new network, mount and PID namespaces. The engines, containers, agents and
`dig` therefore share one network and use their usual ports, and the kernel ends them all when the program exits. The
host's engine, sockets and firewall rules are not visible. The engines need root.

    class Example(engines.EngineTest):
        engine_type = engines.Docker

        def test_page(self):
            self.engine.run("web", "-p", "8080:80")

    if __name__ == "__main__":
        engines.main()
"""

import contextlib
import http.client
import io
import json
import os
import shlex
import socket
import subprocess
import sys
import tarfile
import tempfile
import unittest
import uuid
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support import ROOT, Place, isolation, machines, until  # noqa: E402

PACKAGES = Path(os.environ.get("LICTOR_ENGINES", Path(ROOT, "target/engines")))
IMAGE = "localhost/busybox"
# The image's default command. As process 1 it ignores SIGTERM and SIGHUP, so `stop` waits for its timeout.
HTTPD = "httpd -f -p 80 -h /www"


def main(is_parallel=False):
    """Runs the program's tests. With `is_parallel` and without arguments, each class runs in its own process."""
    if is_parallel and len(sys.argv) == 1:
        suites = unittest.defaultTestLoader.loadTestsFromModule(sys.modules["__main__"])
        classes = {type(test).__name__ for suite in suites for test in suite}
        processes = [subprocess.Popen([sys.executable, sys.argv[0], name]) for name in classes]
        exit_codes = [process.wait() for process in processes]
        sys.exit(int(any(exit_codes)))
    isolate()
    unittest.main()


def isolate():
    """Re-executes this program in new namespaces, in which agent number N has the address 10.0.0.N."""
    if os.geteuid() != 0:
        sys.exit("the container engines need root")
    if not (PACKAGES / "usr/sbin/dockerd").exists():
        sys.exit(f"{PACKAGES} has no container engines: .ci/run unpacks their Debian packages")
    if not isolation.isolate():
        sys.exit("the system does not allow new namespaces")
    if os.getpid() == 1:
        # The engines' helper processes daemonize, so process 1 has to reap them.
        os.execv(PACKAGES / "usr/bin/tini-static", ["tini", "--", sys.executable, *sys.argv])

    isolation.run("mount -t tmpfs -o mode=755 none /run")
    isolation.run("mount -t tmpfs none /dev/shm")
    # Both engines write to these directories regardless of their flags.
    for directory in "/etc", "/var/lib", "/opt":
        upper, work = tempfile.mkdtemp(dir="/run"), tempfile.mkdtemp(dir="/run")
        os.chmod(upper, 0o755)
        isolation.run(f"mount -t overlay -o lowerdir={directory},upperdir={upper},workdir={work} none {directory}")
    isolation.run("ip link set lo up")
    machines.NETWORK = "10.0.0"
    for number in range(1, 5):
        isolation.run(f"ip address add {machines.address(number)}/32 dev lo")

    for name in list(os.environ):
        if name.startswith(("DOCKER_", "CONTAINER_", "CONTAINERS_")) or name == "XDG_RUNTIME_DIR":
            del os.environ[name]
    os.environ["PATH"] = f"{PACKAGES}/usr/bin:{PACKAGES}/usr/sbin:{os.environ['PATH']}:/sbin"


class Engine:
    """An engine with the image `IMAGE`, as a context manager. `host` is the URL of its socket."""

    name = None

    def __init__(self):
        assert os.environ.get(isolation.MARK), "call isolate() first"
        self.directory = Path(tempfile.mkdtemp(prefix=f"{self.name}-", dir="/run"))
        self.socket = self.directory / "api.sock"
        self.host = f"unix://{self.socket}"
        # Control groups are shared with the host, so they get a unique parent that `close` removes.
        self.cgroup = f"lictor-test-{uuid.uuid4().hex[:12]}"
        self.environment = {**os.environ, "DOCKER_HOST": self.host, "DOCKER_CONFIG": str(self.directory)}
        (self.directory / "config.json").write_text("{}")
        self.process = None

    def __enter__(self):
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(self.close)
            self.start()
            archive = self.directory / "busybox.tar"
            write_busybox_archive(archive)
            command = json.dumps(HTTPD.split())
            self.cli("import", "-c", "ENV PATH=/bin", "-c", f"CMD {command}", str(archive), IMAGE)
            on_failure.pop_all()
        return self

    def __exit__(self, *_):
        self.close()

    def start(self):
        """Starts the daemon, also after `stop`, and waits for its API."""
        with open(self.directory / "log", "ab") as log:
            self.process = subprocess.Popen(
                self.daemon_command(), env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

        def is_ready():
            assert self.process.poll() is None, (self.directory / "log").read_text()
            with contextlib.suppress(OSError, http.client.HTTPException), self.request("GET", "/_ping") as response:
                return response.status == 200

        until(is_ready, f"the API of {self.name}")

    def stop(self):
        """Stops the daemon. Its containers keep running."""
        self.process.terminate()
        self.process.wait(machines.PATIENCE)

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def close(self):
        try:
            if self.is_running():
                self.remove_containers()
                self.stop()
        finally:
            self.remove_cgroups()

    def remove_cgroups(self):
        root = Path("/sys/fs/cgroup")
        # With cgroup v1, a frozen process cannot be killed, and would keep the PID namespace from exiting.
        for state in root.glob(f"freezer/{self.cgroup}/*/freezer.state"):
            with contextlib.suppress(OSError):
                state.write_text("THAWED")
        for parent in [*root.glob(f"*/{self.cgroup}"), root / self.cgroup]:
            for directory, _, _ in os.walk(parent, topdown=False):
                with contextlib.suppress(OSError):
                    os.rmdir(directory)

    def cli(self, *args, check=True, **options):
        """Runs the engine's own client, and returns its standard output. `options` go to `subprocess.run`."""
        result = subprocess.run(
            [*self.client_command(), *args],
            env=self.environment, capture_output=True, text=True, timeout=machines.PATIENCE, **options,
        )
        assert not check or result.returncode == 0, f"{self.name} {shlex.join(args)}: {result.stdout}{result.stderr}"
        return result.stdout.strip()

    def spawn(self, *args):
        """Starts the engine's own client in the background."""
        return subprocess.Popen([*self.client_command(), *args], env=self.environment, stdout=subprocess.DEVNULL)

    def run(self, name, *flags, image=IMAGE, command=()):
        """Starts a detached container, and returns its ID."""
        return self.cli("run", "-d", "--name", name, "--cgroup-parent", f"/{self.cgroup}", *flags, image, *command)

    def published_port(self, container, port="80/tcp"):
        return int(self.inspect(container)["NetworkSettings"]["Ports"][port][0]["HostPort"])

    def inspect(self, container):
        return self.api("GET", f"/containers/{container}/json")

    def remove_containers(self):
        for container in self.api("GET", "/containers/json?all=1"):
            # Podman would otherwise wait for the stop timeout, and refuses to kill a paused container.
            for action in ["unpause"] * (container["State"] == "paused") + ["kill"]:
                with self.request("POST", f"/containers/{container['Id']}/{action}") as response:
                    response.read()
            with self.request("DELETE", f"/containers/{container['Id']}?force=1&v=1") as response:
                response.read()

    def api(self, method, path, body=None, timeout=machines.PATIENCE):
        """Calls the Docker-compatible API, and returns the decoded response."""
        with self.request(method, path, body, timeout) as response:
            content = response.read()
        assert response.status < 400, (self.name, method, path, response.status, content)
        return json.loads(content or "null")

    @contextlib.contextmanager
    def request(self, method, path, body=None, timeout=machines.PATIENCE):
        with contextlib.closing(http.client.HTTPConnection("engine")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(timeout)
            connection.sock.connect(str(self.socket))
            connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
            yield connection.getresponse()


class Docker(Engine):
    name = "docker"

    def __init__(self):
        super().__init__()
        # The packages contain no BuildKit client.
        self.environment["DOCKER_BUILDKIT"] = "0"
        settings = {
            "data-root": f"{self.directory}/data",
            "exec-root": f"{self.directory}/exec",
            "pidfile": f"{self.directory}/pid",
            "hosts": [self.host],
            "exec-opts": ["native.cgroupdriver=cgroupfs"],
            "cgroup-parent": f"/{self.cgroup}",
            "live-restore": True,
        }
        (self.directory / "daemon.json").write_text(json.dumps(settings))

    def client_command(self):
        return [f"{PACKAGES}/usr/bin/docker", "--host", self.host]

    def daemon_command(self):
        return [f"{PACKAGES}/usr/sbin/dockerd", "--config-file", f"{self.directory}/daemon.json"]

    def run_healthcheck(self, container):
        """Does nothing: Docker runs a HEALTHCHECK at its interval."""


class Podman(Engine):
    name = "podman"

    def __init__(self):
        super().__init__()
        self.environment |= {"CONTAINERS_CONF": f"{self.directory}/containers.conf", "DISABLE_HC_SYSTEMD": "true"}
        # Podman's default limits can exceed the hard limits, and crun refuses hybrid control groups.
        (self.directory / "containers.conf").write_text(f"""
            [containers]
            default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
            [network]
            network_backend = "netavark"
            network_config_dir = "{self.directory}/networks"
            [engine]
            cgroup_manager = "cgroupfs"
            events_logger = "file"
            runtime = "{PACKAGES}/usr/sbin/runc"
            conmon_path = ["{PACKAGES}/usr/bin/conmon"]
            helper_binaries_dir = ["{PACKAGES}/usr/lib/podman"]
        """)
        os.makedirs("/etc/containers", exist_ok=True)
        Path("/etc/containers/policy.json").write_text((PACKAGES / "etc/containers/policy.json").read_text())

    def client_command(self):
        directories = [f"--{name}={self.directory}/{name}" for name in ("root", "runroot", "tmpdir")]
        return [f"{PACKAGES}/usr/bin/podman", *directories]

    def daemon_command(self):
        return [*self.client_command(), "system", "service", "--time=0", self.host]

    def run_healthcheck(self, container):
        """Runs a HEALTHCHECK once, in place of the systemd timer that Podman relies on."""
        self.cli("healthcheck", "run", container, check=False)


class EngineTest(Place):
    """Tests that share one engine of `engine_type`. Each test's containers and agents end with it."""

    engine_type = Docker

    @classmethod
    def setUpClass(cls):
        cls.engine = cls.enterClassContext(cls.engine_type())

    def setUp(self):
        super().setUp()
        self.addCleanup(self.reset_engine)

    def reset_engine(self):
        if not self.engine.is_running():
            self.engine.start()
        self.engine.remove_containers()


def write_busybox_archive(path):
    """Writes a root file system with busybox, its applets and /www/index.html."""
    busybox = PACKAGES / "bin/busybox"
    applets = subprocess.run([busybox, "--list"], capture_output=True, text=True, check=True).stdout.split()
    with tarfile.open(path, "w") as archive:
        def add(name, content=b"", **attributes):
            entry = tarfile.TarInfo(name)
            for key, value in {"size": len(content), **attributes}.items():
                setattr(entry, key, value)
            archive.addfile(entry, io.BytesIO(content))

        for directory, mode in ("bin", 0o755), ("etc", 0o755), ("www", 0o755), ("tmp", 0o1777):
            add(directory, type=tarfile.DIRTYPE, mode=mode)
        add("bin/busybox", busybox.read_bytes(), mode=0o755)
        for applet in sorted(set(applets) - {"busybox"}):
            add(f"bin/{applet}", type=tarfile.SYMTYPE, linkname="busybox")
        add("etc/passwd", b"root:x:0:0::/:/bin/sh\n")
        add("etc/group", b"root:x:0:\n")
        add("www/index.html", b"hello\n")
