"""Machines that run Consul, lictor or both. Each has an address of its own on loopback, and so the usual ports."""

import contextlib
import http.client
import json
import os
import subprocess
import sys
import tempfile
import threading
import unittest

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "cluster"))
from servers import ROOT, wait_until  # noqa: E402: from the folder beside this one

LICTOR = os.environ.get("LICTOR", os.path.join(ROOT, "target/debug/lictor"))
CONSUL = os.environ.get("CONSUL", os.path.join(ROOT, "target/consul/usr/bin/consul"))
MASTER = "aaaaaaaa-1111-4111-8111-111111111111"
ACL = f"""primary_datacenter = "dc1"
acl {{ enabled = true default_policy = "deny" tokens {{ master = "{MASTER}" agent = "{MASTER}" }} }}"""
SERVER = "server = true bootstrap_expect = {} performance {{ raft_multiplier = 1 }}"
# Consul's default. With a multiplier of 1, a leader steps down whenever a busy machine delays it by half a second.
STABLE_LEADER = "performance { raft_multiplier = 5 }"
ANONYMOUS = "00000000-0000-0000-0000-000000000002"
# No test depends on it but a hanging one.
PATIENCE = int(os.environ.get("PATIENCE", 120))
# Each process has a network of its own.
NETWORK = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}"


def address(number):
    return f"{NETWORK}.{number}"


def until(is_true, what):
    return wait_until(is_true, PATIENCE, what, pause=0.1)


def found(find, what):
    """Waits until `find` returns a true value, and returns that value."""
    results = []
    until(lambda: results.append(find()) or results[-1], what)
    return results[-1]


def dig(server, name, transport="+tcp"):
    """The addresses of a name; None if the server does not answer, or returns SERVFAIL."""
    ip, port = server.split(":")
    words = ["dig", f"@{ip}", "-p", port, transport, "+tries=1", "+time=2", "+noall", "+comments", "+answer", name]
    said = subprocess.run(words, capture_output=True, text=True).stdout
    if "NOERROR" not in said and "NXDOMAIN" not in said:
        return None
    return sorted(line.split()[-1] for line in said.splitlines() if line.split()[3:4] == ["A"])


class Agent:
    def __init__(self, binary, folder, number, settings):
        self.binary, self.ip, self.name = binary, address(number), f"m{number}"
        self.http, self.dns = f"{self.ip}:8500", f"{self.ip}:8600"
        self.data = os.path.join(folder, self.name, "lictor" if binary == LICTOR else "consul")
        os.makedirs(self.data)
        own = f'node_name = "{self.name}" bind_addr = "{self.ip}" client_addr = "{self.ip}" data_dir = "{self.data}"'
        self.settings = [own, 'disable_update_check = true retry_interval = "1s"', *settings]
        # What the program is started behind, and flags beside the settings.
        self.under, self.flags = [], []
        self.process = None

    def start(self):
        with open(self.data + ".log", "ab") as log:
            words = [*self.under, self.binary, "agent", *self.flags, *(f"-hcl={text}" for text in self.settings)]
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def stop(self):
        self.process.terminate()
        self.process.wait(PATIENCE)

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def log(self):
        with open(self.data + ".log", errors="replace") as log:
            return log.read()

    def ask(self, method, path, body=None, token=MASTER):
        """Status, body and index; the status is 0 where no answer came."""
        body = json.dumps(body) if isinstance(body, (dict, list)) else body
        try:
            with contextlib.closing(http.client.HTTPConnection(self.http, timeout=PATIENCE)) as connection:
                connection.request(method, "/v1/" + path, body, {"X-Consul-Token": token})
                answer = connection.getresponse()
                return answer.status, answer.read(), int(answer.getheader("X-Consul-Index", 0))
        except (OSError, http.client.HTTPException) as fault:
            return 0, str(fault).encode(), 0

    def must(self, method, path, body=None):
        def attempt():
            result = self.ask(method, path, body)
            # Consul may hold an election at any time, and fails the requests that it interrupts.
            is_interrupted = self.binary == CONSUL and result[0] == 500 and b"leader" in result[1]
            return None if is_interrupted else result

        status, answer, _ = found(attempt, f"a leader for {path} at {self.name}")
        assert status == 200, (self.name, path, status, answer)
        return json.loads(answer or "null")

    def get(self, path):
        return self.must("GET", path)

    def put(self, path, body=None):
        return self.must("PUT", path, body)

    def ready(self):
        """Waits until the cluster has a leader, and this agent has registered its node."""
        def wait_for(path, text, what):
            until(lambda: text in self.ask("GET", path)[1], f"{what} of {self.name} ({self.binary})")

        wait_for(f"catalog/node/{self.name}", b'"lan"', "the node")
        if self.binary == CONSUL:
            # The leader adds this check, which sessions need, after it has initialized its CA and applied its log.
            wait_for(f"health/node/{self.name}?consistent", b"Agent alive and reachable", "serfHealth")
        if self.binary == CONSUL and ACL in self.settings:
            # Each agent leaves the legacy ACL mode by itself, some seconds after the election.
            wait_for(f"acl/token/{ANONYMOUS}", b'"AccessorID"', "the ACL system")
        return self

    def dig(self, name):
        return dig(self.dns, name)

    def environment(self):
        return {**os.environ, "CONSUL_HTTP_ADDR": self.http, "CONSUL_HTTP_TOKEN": MASTER}

    def run(self, *words, code=0):
        """Runs a command of the agent's own program at this agent, and returns all that it printed."""
        ended = subprocess.run([self.binary, *words], env=self.environment(), text=True, timeout=PATIENCE,
                               stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        assert ended.returncode == code, (words, ended.returncode, ended.stdout)
        return ended.stdout


class Site(unittest.TestCase):
    """A test whose processes and files end with it."""

    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory(prefix="moving-"))

    def agent(self, binary, number, *settings):
        agent = Agent(binary, self.folder, number, settings)
        self.addCleanup(agent.kill)
        return agent

    def server(self, binary, number, *settings):
        return self.agent(binary, number, SERVER.format(1), *settings).start().ready()

    def three_consuls(self, *settings):
        join = f"retry_join = {json.dumps([address(number) for number in (1, 2, 3)])}"
        servers = [self.agent(CONSUL, number, SERVER.format(3), join, *settings).start() for number in (1, 2, 3)]
        return [server.ready() for server in servers]

    def spawn(self, agent, *words):
        """Starts a command; its `said()` is what it has printed so far."""
        log = self.enterContext(tempfile.TemporaryFile())
        process = subprocess.Popen(words, env=agent.environment(), stdout=log, stderr=log)
        process.said = lambda: os.pread(log.fileno(), 1 << 20, 0).decode()
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process


@contextlib.contextmanager
def meanwhile(look):
    """Calls `look` again and again, and yields the list of its results."""
    results, is_over = [], threading.Event()

    def work():
        while not is_over.wait(0.1):
            results.append(look())

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield results
    finally:
        is_over.set()
        thread.join()


def leader_of(servers):
    """Waits until the first server names one of them as the leader, and returns that one."""
    def find():
        named = servers[0].ask("GET", "status/leader")[1].decode()
        return next((server for server in servers if named.startswith(f'"{server.ip}:')), None)

    return found(find, "a leader")
