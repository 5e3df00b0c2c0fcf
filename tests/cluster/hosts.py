"""Hosts for enrolment.py: each has a network namespace, a host name and a data directory."""

import contextlib
import http.client
import json
import os
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from servers import ROOT, wait_until

LICTOR = Path(os.environ.get("LICTOR", Path(ROOT, "target/debug/lictor"))).resolve()
TIMEOUT_SECONDS = 120
DATA_DIR = "/var/lib/lictor"
CONFIG_DIR = "/etc/lictor.d"
# <linux/if_ether.h>: all protocols, in both directions.
ETH_P_ALL = 3


def until(condition, what):
    wait_until(condition, TIMEOUT_SECONDS, what, pause=0.2)


def concurrently(action, items):
    """Calls `action` for all items at once, so that their waits overlap, and returns the results."""
    with ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(action, items))


class Host:
    """Runs shell commands in which `lictor` is the tested binary and DATA_DIR and CONFIG_DIR are the host's own."""

    def __init__(self, name, address, prefix, directory):
        self.name, self.address, self.prefix, self.directory = name, address, prefix, directory
        self.data, self.log_path = directory / name, directory / f"{name}.log"
        self.config = directory / f"{name}.d"
        self.log_path.touch()
        self.command = self.process = None

    def _spawn(self, script, token=None, **options):
        environment = {"PATH": f"{self.directory}/bin:{os.environ['PATH']}", "CONSUL_HTTP_TOKEN": token or ""}
        script = script.replace(DATA_DIR, str(self.data)).replace(CONFIG_DIR, str(self.config))
        script = f"hostname {self.name}\n{script}"
        command = [*self.prefix, "unshare", "--uts", "sh", "-ec", script]
        return subprocess.Popen(command, cwd=self.directory, env=environment, stdin=subprocess.DEVNULL, **options)

    def run(self, script, token=None):
        """Runs a script, and returns its exit code and output."""
        process = self._spawn(script, token, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        stdout, stderr = process.communicate(timeout=TIMEOUT_SECONDS)
        return subprocess.CompletedProcess(script, process.returncode, stdout, stderr)

    def output(self, script, token=None):
        """Runs a script that must succeed, and returns its standard output."""
        result = self.run(script, token)
        assert result.returncode == 0, f"{self.name}: {result}"
        return result.stdout.strip()

    def start(self, command=None):
        """Starts an agent, by default with the previous command, and waits until it is ready or has exited."""
        self.launch(command)
        until(lambda: "==> ready" in self.log() or self.process.poll() is not None, f"the start of {self.name}")
        assert self.process.poll() is None, self.log()

    def launch(self, command=None):
        """Starts an agent with an empty log, without waiting."""
        self.command = command or self.command
        with self.log_path.open("w") as log:
            self.process = self._spawn(f"exec {self.command}", stdout=log, stderr=log)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def log(self):
        return self.log_path.read_text(errors="replace")

    def dig(self, name):
        return sorted(self.run(f"dig @127.0.0.1 -p 8600 +short +tries=1 +time=10 {name}").stdout.split())

    def identity(self):
        return json.loads((self.data / "identity.json").read_text())

    def certificate(self):
        return self.identity()["certificate"]

    def has_expired_certificate(self):
        command, chain = ["openssl", "x509", "-noout", "-checkend", "0"], self.certificate()["chain"]
        return "will expire" in subprocess.run(command, input=chain, capture_output=True, text=True).stdout

    def http(self, method, path, token, body=None):
        """Returns the status and body of a request from outside the host. The status is 0 without a response."""
        try:
            with contextlib.closing(http.client.HTTPConnection(self.address, 8500, timeout=30)) as connection:
                connection.request(method, f"/v1/{path}", body, {"X-Consul-Token": token})
                response = connection.getresponse()
                return response.status, response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error)


@contextlib.contextmanager
def repeat(action, pause=0.05):
    """Calls `action` repeatedly in a thread, and yields the list of its results and exceptions."""
    results, is_done = [], threading.Event()

    def loop():
        while not is_done.wait(pause):
            try:
                results.append(action())
            except Exception as error:
                results.append(error)

    thread = threading.Thread(target=loop)
    thread.start()
    try:
        yield results
    finally:
        is_done.set()
        thread.join()


@contextlib.contextmanager
def capture(host):
    """Yields a list that collects the packets on the test network's link to `host`."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL)) as link:
        link.bind((host.prefix[-1], ETH_P_ALL))
        link.settimeout(0.1)

        def receive():
            with contextlib.suppress(TimeoutError):
                return link.recv(65536)
            return b""

        with repeat(receive, pause=0) as packets:
            yield packets
