#!/usr/bin/env python3
"""Measures writes per second with an ACL token on three servers, for this build and a baseline.

    cargo build --release
    apt install wrk
    tests/bench/token_writes.py --baseline "$(tests/cluster/build-old c3c200ab)"

The token has 50 rules. Every request changes a key or an instance. The builds take turns, and the table shows medians.
"""

import argparse
import json
import re
import subprocess
import tempfile
from pathlib import Path

from cluster import LICTOR, Cluster
from report import show

MANAGEMENT = "11111111-1111-1111-1111-111111111111"
SECRET = "22222222-2222-2222-2222-222222222222"
ACL = (
    'acl { enabled = true default_policy = "deny" '
    f'tokens {{ initial_management = "{MANAGEMENT}" default = "{MANAGEMENT}" }} }}'
)
RULES = " ".join(f'{kind}_prefix "app-{n}" {{ policy = "write" }}' for kind in ("key", "service") for n in range(25))
# The arguments of `wrk.format` after the method, in Lua. `n` counts the requests.
REQUESTS = {
    "keys": '"/v1/kv/app-1/" .. n % 1000, nil, tostring(n)',
    "registrations": """"/v1/catalog/register", nil, string.format(
        '{"Node": "ext", "SkipNodeUpdate": true, "Service": {"ID": "i%d", "Service": "app-1", "Port": %d}}',
        n % 1000, n % 65521)""",
}


def write_rate(server, script, connections, seconds):
    url = f"http://{server.address}:{server.http}"
    command = ["wrk", "-t1", f"-c{connections}", f"-d{seconds}s", "-s", script, "-H", f"X-Consul-Token: {SECRET}", url]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    if "Non-2xx" in output or "Socket errors" in output:
        raise RuntimeError(output)
    return float(re.findall(r"Requests/sec:\s*([\d.]+)", output)[0])


def measure(binary, seconds):
    rows = {}
    with tempfile.TemporaryDirectory(prefix="token-writes-") as directory, Cluster(binary, directory) as cluster:
        for server in cluster.servers:
            server.extra_flags = ["-hcl", ACL, "-log-level=warn"]
        cluster.form()
        cluster.wait_until_whole()
        leader = cluster.wait_for_leader()
        follower = next(server for server in cluster.servers if server is not leader)
        for path, body in [
            ("acl/policy", {"Name": "app", "Rules": RULES}),
            ("acl/token", {"SecretID": SECRET, "Policies": [{"Name": "app"}]}),
            ("catalog/register", {"Node": "ext", "Address": "192.0.2.1"}),
        ]:
            leader.request("PUT", f"/v1/{path}", json.dumps(body))
        script = Path(directory, "requests.lua")
        for kind, arguments in REQUESTS.items():
            script.write_text(f'n = 0 function request() n = n + 1 return wrk.format("PUT", {arguments}) end')
            loads = [("leader", leader, 1), ("leader", leader, 128), ("follower", follower, 128)]
            for role, server, connections in loads:
                rate = write_rate(server, script, connections, seconds)
                rows[f"{kind} at the {role}, {connections} connection{'s' * (connections > 1)} (/s)"] = rate
    return rows


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--lictor", metavar="PATH", default=LICTOR)
    parser.add_argument("--baseline", metavar="PATH", help="the build to compare with")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="time of one measurement")
    options = parser.parse_args()
    rounds = {name: [] for name in ("lictor", "baseline") if getattr(options, name)}
    for _ in range(options.rounds):
        for name, results in rounds.items():
            results.append(measure(getattr(options, name), options.seconds))
    show(rounds)


if __name__ == "__main__":
    main()
