#!/usr/bin/env python3
"""What tokens and TLS cost: lictor and, where it is given, a real Consul, in one run.

    cargo build --release
    apt install wrk
    tests/bench/tokens.py [--consul PATH] [--rounds 5]

The server has one core and the generator another. Reads of a key over 16 kept connections: over HTTP without access control, over HTTP with a token whose policy has 50 rules,
and over HTTPS. Then 1,000 policies of 50 rules and 10,000 tokens are created, and the server's memory is compared with that
before. The time of a decision is what `/v1/internal/acl/authorize` takes longer for a token with rules than for one that may
do everything, for each of 2,000 questions. Rounds alternate, and medians are printed.
"""

import argparse
import http.client
import json
import os
import re
import shutil
import statistics
import subprocess
import tempfile
import time

from agent import ROOT, Agent, free_ports
from report import show

MANAGEMENT = "11111111-1111-1111-1111-111111111111"
SECRET = "22222222-2222-2222-2222-222222222222"
RULES = "".join(f'key_prefix "app-{number}/" {{ policy = "write" }} ' for number in range(50))
ACL = f'acl {{ enabled = true default_policy = "deny" tokens {{ master = "{MANAGEMENT}" }} }}'


def reads(url, seconds, token=None):
    """Answers a second."""
    header = ["-H", f"X-Consul-Token: {token}"] if token else []
    command = ["taskset", "-c", "1", "wrk", "-t1", "-c16", f"-d{seconds}s", *header, url]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert "Non-2xx" not in output and "Socket errors" not in output, output
    return float(re.search(r"Requests/sec:\s*([\d.]+)", output)[1])


class Server(Agent):
    """An agent that was asked for certificates, with or without access control."""

    def __init__(self, binary, folder, acl):
        self.https, self.token = free_ports(1)[0], MANAGEMENT if acl else None
        files = {"ca_file": "consul-agent-ca.pem", "cert_file": "dc1-server-consul-0.pem",
                 "key_file": "dc1-server-consul-0-key.pem"}
        text = "".join(f'{key} = "{folder}/{name}"\n' for key, name in files.items())
        text += f"ports {{ https = {self.https} }}\n" + (ACL if acl else "")
        file = os.path.join(folder, f"{self.https}.hcl")
        with open(file, "w", encoding="utf-8") as config:
            config.write(text)
        super().__init__(binary, ["-dev", "-config-file", file])
        subprocess.run(["taskset", "-acp", "0", str(self.process.pid)], check=True, capture_output=True)

    def ask(self, name):
        if not self.token:
            return super().ask(name)
        # DNS shows nothing without a token, and the first one is there after a moment.
        status, _ = self.request("GET", f"/v1/acl/token/self?token={self.token}")
        return 1 if status == 200 else 0

    def put(self, path, body, token=MANAGEMENT):
        connection = http.client.HTTPConnection("127.0.0.1", self.http, timeout=60)
        for item in body:
            text = item if isinstance(item, str) else json.dumps(item)
            connection.request("POST" if "authorize" in path else "PUT", path, text, {"X-Consul-Token": token})
            answer = connection.getresponse()
            text = answer.read()
            assert answer.status == 200, (path, answer.status, text)
        connection.close()


def decision_ns(server, rounds):
    questions = [{"Resource": "key", "Access": "write", "Segment": f"app-{number % 50}/{number}"} for number in range(2_000)]
    times = {SECRET: [], MANAGEMENT: []}
    for _ in range(50 * rounds):
        for token, took in times.items():
            started = time.perf_counter()
            server.put("/v1/internal/acl/authorize", [questions], token)
            took.append(time.perf_counter() - started)
    return (statistics.median(times[SECRET]) - statistics.median(times[MANAGEMENT])) / len(questions) * 1e9


def measure(binary, is_lictor, folder, seconds, rounds):
    """One round."""
    figures = {}
    open_server, server = Server(binary, folder, acl=False), None
    try:
        server = Server(binary, folder, acl=True)
        for each in (open_server, server):
            each.put("/v1/kv/app-1/a", ["value"])
        server.put("/v1/acl/policy", [{"Name": "fifty", "Rules": RULES}])
        server.put("/v1/acl/token", [{"SecretID": SECRET, "Policies": [{"Name": "fifty"}]}])
        key = "/v1/kv/app-1/a"
        figures["reads without access control (1/s)"] = reads(f"http://127.0.0.1:{open_server.http}{key}", seconds)
        figures["reads with a token (1/s)"] = reads(f"http://127.0.0.1:{server.http}{key}", seconds, SECRET)
        figures["reads over HTTPS (1/s)"] = reads(f"https://127.0.0.1:{open_server.https}{key}", seconds)
        figures["time of a decision (ns)"] = decision_ns(server, rounds) if is_lictor else None
        time.sleep(2)
        before = server.rss_mib()
        server.put("/v1/acl/policy", ({"Name": f"p{n}", "Rules": RULES.replace("app", f"p{n}")} for n in range(1_000)))
        server.put("/v1/acl/token", ({"Policies": [{"Name": f"p{n % 1_000}"}]} for n in range(10_000)))
        time.sleep(2)
        figures["memory of 10,000 tokens and 1,000 policies (MiB)"] = server.rss_mib() - before
    finally:
        open_server.stop()
        if server:
            server.stop()
    return figures


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--lictor", default=os.path.join(ROOT, "target/release/lictor"))
    parser.add_argument("--consul", default=shutil.which("consul"))
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3, help="time of one throughput measurement")
    options = parser.parse_args()
    binaries = {"lictor": options.lictor} | ({"Consul": options.consul} if options.consul else {})
    rounds = {name: [] for name in binaries}
    with tempfile.TemporaryDirectory() as folder:
        for words in (["ca", "create"], ["cert", "create", "-server"]):
            subprocess.run([os.path.abspath(options.lictor), "tls", *words], cwd=folder, check=True, capture_output=True)
        for _ in range(options.rounds):
            for name, binary in binaries.items():
                rounds[name].append(measure(binary, name == "lictor", folder, options.seconds, options.rounds))
    show(rounds)


if __name__ == "__main__":
    main()
