#!/usr/bin/env python3
"""Tests join tokens, the cluster CA and auto_encrypt with real agents in network namespaces.

usage: tests/cluster/enrolment.py [CLASS[.TEST]]...

LICTOR selects the binary. CERTIFICATE_TTL sets the certificates' lifetime in seconds, and DOWNTIME the minimum number
of seconds for which the whole cluster is stopped. The tests mostly wait for timers, so JOBS of them run at once, each
in its own namespaces.
"""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from hosts import CONFIG_DIR, DATA_DIR, LICTOR, TIMEOUT_SECONDS, Host, capture, concurrently, repeat, until
from isolation import Network, isolate
from servers import ROOT, wait_until

CERTIFICATE_TTL = int(os.environ.get("CERTIFICATE_TTL", 10))
DOWNTIME = int(os.environ.get("DOWNTIME", 0))
JOBS = int(os.environ.get("JOBS", 5))
RENEWALS = 10
NAMES = ["server-1", "server-2", "server-3", "client-1", "client-2", "stranger"]
AGENT = f"lictor agent -data-dir {DATA_DIR} -client 0.0.0.0"
SERVER = f"""{AGENT} -server -hcl 'certificate_ttl = "{CERTIFICATE_TTL}s"
    autopilot {{ server_stabilization_time = "1s" }}'"""


def service(name):
    return f"""-hcl 'services = [{{ name = "{name}" port = 80 }}]'"""


def from_page(part, page="production"):
    """Returns the code block of a page that contains `part`. Of a transcript, it returns only the commands."""
    text = Path(ROOT, f"src/manual/{page}.md").read_text()
    (block,) = [block for block in re.findall(r"```\w[^\n]*\n(.*?)```", text, re.S) if part in block]
    return "\n".join(re.findall(r"^\$ (.*(?:\n  .*)*)", block, re.M)) or block.strip()


class ClusterTest(unittest.TestCase):
    network = None

    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="enrolment-")))
        (self.directory / "bin").mkdir()
        (self.directory / "bin/lictor").symlink_to(LICTOR)
        links = zip(NAMES, self.network.addresses, self.network.inside, strict=True)
        self.hosts = [Host(*link, self.directory) for link in links]
        self.first, self.stranger = self.hosts[0], self.hosts[5]
        self.servers, self.clients, self.members = self.hosts[:3], self.hosts[3:5], self.hosts[:5]
        self.token = None
        self.addCleanup(self.stop_agents)

    def stop_agents(self):
        for host in self.hosts:
            host.kill()
            # unittest shows this output only if the test fails.
            print(f"--- {host.name}", *host.log().splitlines()[-30:], sep="\n")

    def admin(self, command):
        return self.first.output(f"lictor {command}", self.token)

    def init(self, command=f"{SERVER} -init"):
        self.first.start(command)
        self.token = (self.first.data / "management.token").read_text().strip()
        self.wait_for_writes(self.first)

    def create_cluster(self):
        """Enrols three servers, and two client agents that each have an instance of `web`."""
        self.init()
        self.enrol_other_servers()
        self.enrol_clients()
        self.wait_for_voters()
        self.wait_for_web(*self.members)

    def enrol_other_servers(self, command=SERVER):
        token = self.admin("invite -server -uses 2")
        concurrently(lambda host: host.start(f"{command} -join-token {token}"), self.servers[1:])

    def enrol_clients(self):
        token = self.admin("invite -uses 2")
        concurrently(lambda host: host.start(f"{AGENT} -join-token {token} {service('web')}"), self.clients)

    def deregister(self, host):
        status, body = self.first.http("PUT", "catalog/deregister", self.token, json.dumps({"Node": host.name}))
        self.assertEqual(status, 200, body)

    def wait_for_voters(self):
        def voters():
            peers = self.first.run("lictor operator raft list-peers", self.token).stdout
            return len(re.findall(r"(leader|follower) +true", peers))

        until(lambda: voters() == 3, "three voters")

    def wait_for_writes(self, *hosts):
        for host in hosts:
            command = f"lictor kv put {host.name} up"
            until(lambda h=host, c=command: h.run(c, self.token).returncode == 0, f"a write through {host.name}")

    def wait_for_web(self, *hosts):
        expected = [client.address for client in self.clients]
        for host in hosts:
            until(lambda h=host: h.dig("web.service.consul") == expected, f"both instances at {host.name}")

    def wait_for_renewal(self, *hosts):
        for host, chain in [(host, host.certificate()["chain"]) for host in hosts]:
            until(lambda h=host, c=chain: h.certificate()["chain"] != c, f"a renewal at {host.name}")

    def wait_for_expiry(self, *hosts):
        wait_until(lambda: all(map(Host.has_expired_certificate, hosts)), CERTIFICATE_TTL + TIMEOUT_SECONDS,
                   "expired certificates", pause=0.5)

    def assert_refused(self, host, command, reason):
        """Asserts that the agent exits with a message that matches `reason` and does not contain its join token."""
        host.launch(command)
        self.assertEqual(host.process.wait(TIMEOUT_SECONDS), 1, host.log())
        self.assertRegex(host.log(), reason)
        self.assertNotIn(re.search(r"-join-token (\S+)", command)[1], host.log())


class Production(ClusterTest):
    def follow_page(self):
        """Runs the page's commands, and returns the enrolment commands and the operator's secrets."""
        init, invite = from_page("-init"), from_page("lictor invite -uses")
        settings = re.sub(r"10\.0\.0\.(\d)", lambda it: self.servers[int(it[1]) - 1].address, from_page("retry_join"))
        for host in self.members:
            host.output(settings)
        self.first.start(init)
        server_token, client_token = self.first.output(invite).splitlines()
        self.token = (self.first.data / "management.token").read_text().strip()
        commands = [init, *invite.splitlines()]
        for host in self.members[1:]:
            is_server = host in self.servers
            export, command = from_page("agent -server -data-dir" if is_server else "agent -data-dir").splitlines()
            token = server_token if is_server else client_token
            variable = export.removeprefix("export ").replace("=TOKEN", f"={token}")
            commands.append(f"env {variable} {command}")
            host.command = commands[-1]
        concurrently(Host.start, self.members[1:])
        self.wait_for_voters()
        self.wait_for_writes(*self.members)
        self.assertEqual([it for it in self.members if "management.token; lictor invite" in it.log()], [self.first])
        return commands, [self.token, server_token, client_token]

    def test_page_creates_a_monitored_cluster(self):
        commands, secrets = self.follow_page()
        print(f"{len(commands)} commands, 0 copied files, {len(secrets)} secrets", file=sys.__stderr__)
        self.assertLessEqual(len(commands), 8)
        servers = [server.address for server in self.servers]
        for host in self.members:
            until(lambda h=host: h.dig("consul.service.consul") == servers, f"the servers in DNS at {host.name}")
            self.assertIn("Permission denied", host.run("lictor kv put anonymous 1").stderr)
            self.assertEqual((host.data / "identity.json").stat().st_mode & 0o777, 0o600)
        created = self.first.output(from_page("create -name monitoring"), self.token)
        monitoring = re.search(r"SecretID: +(\S+)", created)[1]
        until(lambda: self.first.run(from_page("status -check"), monitoring).returncode == 0, "a healthy status")

        visible = "".join(host.log() for host in self.members)
        visible += "".join(map(self.admin, ["invite -list", "operator machine list", "operator ca show"]))
        for host in self.members:
            visible += host.output("curl -fsH \"X-Consul-Token: $CONSUL_HTTP_TOKEN\" 127.0.0.1:8500/v1/agent/self",
                                   self.token)
        for secret in [*secrets, "PRIVATE KEY"]:
            self.assertNotIn(secret, visible)

        # The same commands restart the agents, although the servers' join token is used up.
        for host in self.first, self.servers[1], self.clients[0]:
            host.kill()
            host.start()
            self.wait_for_writes(host)

    def create_tokens(self, part, page="production"):
        return re.findall(r"SecretID: +(\S+)", self.first.output(from_page(part, page), self.token))

    def serve_web(self, host):
        """Starts the web server that the examples check. It exits with the test's process namespace."""
        host.output("mkdir -p site; python3 -m http.server 8000 --bind 127.0.0.1 --directory site >/dev/null 2>&1 &")

    def test_services_need_only_the_documented_tokens(self):
        self.follow_page()
        for host in self.clients:
            self.serve_web(host)
            host.output(from_page("web.json"), self.token)
        self.wait_for_web(*self.members)
        client = self.clients[0]
        client.output("curl -fs http://127.0.0.1:8500/ui/")

        (client.config / "web.json").write_text(from_page('"service"', "services"))
        client.process.send_signal(signal.SIGHUP)
        until(lambda: self.first.dig("v1.web.service.consul") == [client.address], "a reload without a token")

        (deploy,) = self.create_tokens("-service-identity web")
        for part in "services register", "service/register":
            self.assertNotEqual(client.run(from_page(part, "services")).returncode, 0)
            client.output(from_page(part, "services"), deploy)
        until(lambda: "4 of 4" in client.output("lictor status web", deploy), "the new instances")
        remove_file, deregister = from_page("deregister", "services").split("\n", 1)
        client.output(remove_file.replace("conf", CONFIG_DIR), self.token)
        client.output(deregister, deploy)
        until(lambda: "1 of 1" in client.output("lictor status web", deploy), "the removal")

    def test_watches_deliver_keys_and_problems(self):
        self.follow_page()
        client = self.clients[0]
        writer, reader = self.create_tokens("app-write", "kv")
        (monitoring,) = self.create_tokens("create -name monitoring")
        for page, handler, token in ("watches", "write-motd", reader), ("monitoring", "notify-problems", monitoring):
            script = self.directory / handler
            source = from_page("#!/bin/sh", page).replace("/srv/app", ".")
            script.write_text(re.sub("curl .*", "cat >>problems", source))
            script.chmod(0o755)
            watch = from_page("watches =", page).replace("/usr/local/bin", str(self.directory))
            (client.config / f"{page}.hcl").write_text(watch.replace("SECRET_ID", token))
        client.output("lictor reload", self.token)

        client.output("lictor kv put app/motd hello", writer)
        until(lambda: client.run("cat banner").stdout == "hello", "the value in the file")
        until(lambda: "no problems" in client.run("cat problems").stdout, "the first notification")
        client.output("rm problems")
        self.servers[2].kill()
        until(lambda: "one more server failure" in client.run("cat problems").stdout, "the second notification")

    def test_team_undoes_its_mistake_and_a_secret_is_forgotten(self):
        self.follow_page()
        client = self.clients[0]
        writer, reader = self.create_tokens("app-write", "kv")
        for value in "old-secret", "45", "0":
            client.output(f"lictor kv put app/timeout {value}", writer)
        self.assertNotIn("old-secret", client.output("lictor kv history app/timeout", reader))
        self.first.kill()
        until(lambda: "old-secret" in client.run("lictor kv history app/timeout", writer).stdout, "another leader")
        client.output("lictor kv undo app/timeout", writer)
        self.assertEqual(client.output("lictor kv get app/timeout", reader).strip(), "45")

        def find_holders():
            files = [(host, path) for host in self.servers for path in host.data.glob("key-history*/**/*")]
            return {host.name for host, path in files if b"old-secret" in read_start(path)}

        def read_start(path):
            try:
                with path.open("rb") as file:
                    return file.read(1 << 20)
            except (FileNotFoundError, IsADirectoryError):
                return b""

        self.first.start()
        until(lambda: len(find_holders()) == 3, "the value in each server's history")
        self.assertNotEqual(client.run("lictor kv history -forget app/timeout", writer).returncode, 0)
        client.output("lictor kv history -forget app/timeout", self.token)
        until(lambda: not find_holders(), "the removal from each server's history")

    def test_stranger_cannot_join_read_write_or_see_traffic(self):
        self.follow_page()
        stranger, client = self.stranger, self.clients[0]
        for command in "members", "kv put stranger 1":
            result = stranger.run(f"CONSUL_HTTP_ADDR={self.first.address}:8500 lictor {command}")
            self.assertIn("Connection refused", result.stderr)
        stranger.start(AGENT)
        self.assertNotEqual(stranger.run(f"lictor join {self.first.address}").returncode, 0)
        self.assertNotIn(stranger.name, self.admin("members"))

        # Even the gossip key and a management token do not replace a certificate from the cluster CA.
        stranger.output("lictor tls ca create; lictor tls cert create -client -dc dc1")
        own_ca = """-hcl 'ca_file = "consul-agent-ca.pem" verify_outgoing = true
            cert_file = "dc1-client-consul-0.pem" key_file = "dc1-client-consul-0-key.pem"'"""
        gossip_key = re.search(r"\S{43}=", self.admin("keyring -list"))[0]
        for tls in "", own_ca:
            stranger.kill()
            stranger.start(f"{AGENT} -encrypt {gossip_key} {tls} -join {self.first.address}")
            commands = f"lictor kv get {client.name}", "lictor kv put stranger 1"
            self.assertNotIn(0, concurrently(lambda command: stranger.run(command, self.token).returncode, commands))
        self.assertNotIn(stranger.name, self.admin("catalog nodes"))

        marker = "a-value-that-must-be-encrypted"
        with capture(client) as packets:
            client.output(f"lictor kv put secret {marker}; lictor event -name {marker}", self.token)
            for port in 8300, 8301:
                # Offset 36 is the destination port, after the Ethernet and IPv4 headers.
                expected = port.to_bytes(2, "big")
                until(lambda e=expected: any(packet[36:38] == e for packet in packets), f"traffic to port {port}")
        traffic = b"".join(packets)
        for plaintext in marker, self.token, client.name:
            self.assertFalse(plaintext.encode() in traffic, f"{plaintext} is visible on the network")


class JoinTokens(ClusterTest):
    def test_each_bad_token_has_its_own_message(self):
        # A new cluster replaces the first one at the same address.
        self.init()
        foreign = self.admin("invite")
        self.first.kill()
        shutil.rmtree(self.first.data)
        self.init()

        expired = self.admin("invite -ttl 1s")
        until(lambda: "expired" in self.admin("invite -list"), "the token's expiry")
        used, revoked, valid = (self.admin("invite") for _ in range(3))
        self.clients[0].start(f"{AGENT} -join-token {used}")
        self.admin(f"invite -revoke {revoked}")
        for flags, reason in [
            (f"-join-token {expired}", "expired"),
            (f"-join-token {used}", "used up"),
            (f"-join-token {revoked}", "revoked"),
            (f"-join-token {foreign}", "another cluster"),
            (f"-join-token {valid[:-8]}", "incomplete or mistyped"),
            (f"-join-token {valid} -server", "invite -server"),
            (f"-join-token {self.admin('invite -server')}", "token is for a server"),
            (f"-join-token {valid} -node {self.clients[0].name.upper()}", "name is already in use"),
        ]:
            with self.subTest(reason):
                shutil.rmtree(self.stranger.data, ignore_errors=True)
                self.assert_refused(self.stranger, f"{AGENT} {flags}", reason)
        self.assertNotIn(self.stranger.name, self.admin("operator machine list"))
        # A refusal does not use the token.
        self.clients[1].start(f"env LICTOR_JOIN_TOKEN={valid} {AGENT}")
        self.wait_for_writes(self.clients[1])

    def test_token_limits_services(self):
        self.init()
        client, token = self.clients[0], self.admin("invite -services 'web,api*'")
        client.start(f"{AGENT} -join-token {token} {service('db')} {service('web')} {service('api-v2')}")
        for name in "web", "api-v2":
            until(lambda n=name: self.first.dig(f"{n}.service.consul") == [client.address], f"{name} in DNS")
        self.assertNotIn("db", self.admin("catalog services").split())
        agent_token = client.identity()["membership"]["agent_token"]
        other_node = json.dumps({"Node": self.first.name, "Address": client.address, "Service": {"Service": "web"}})
        self.assertEqual(client.http("PUT", "catalog/register", agent_token, other_node)[0], 403)

    def test_removed_machine_loses_access_and_frees_its_name(self):
        self.create_cluster()
        removed, kept = self.clients
        agent_token = removed.identity()["membership"]["agent_token"]
        peer = self.first.run(f"lictor operator machine remove {self.servers[1].name}", self.token)
        self.assertNotEqual(peer.returncode, 0, "a Raft peer was removed")

        self.admin("snapshot save before.snap")
        self.admin("kv put after snapshot")
        late = self.stranger
        late.start(f"{AGENT} -join-token {self.admin('invite')} {service('late')}")
        self.admin(f"operator machine remove {removed.name}")
        until(lambda: kept.dig("web.service.consul") == [kept.address], "the removal in DNS")
        until(lambda: removed.http("PUT", "kv/removed", self.token, "1")[0] != 200, "the end of its connections")
        # Neither a restore nor a restart undoes the removal.
        restore = self.first.run("lictor snapshot restore before.snap", self.token)
        self.assertRegex(restore.stderr, rf"Left out: nodes \(1\).*{removed.name}")
        self.assertNotIn(removed.address, self.first.dig("web.service.consul"))
        self.assertEqual(self.first.http("GET", "kv/after", self.token)[0], 404)
        chains = {host: host.certificate()["chain"] for host in (kept, late)}
        removed.kill()
        removed.start()
        self.assertNotEqual(removed.http("PUT", "kv/removed", self.token, "1")[0], 200)
        self.assertEqual(self.first.http("GET", "acl/token/self", agent_token)[0], 403)
        self.assertNotIn(removed.name, self.admin("operator machine list"))

        # The other machines keep working, including the one that the snapshot lacks.
        until(lambda: all(host.certificate()["chain"] != chain for host, chain in chains.items()), "their renewals")
        self.wait_for_writes(kept, late)
        until(lambda: kept.dig("late.service.consul") == [late.address], "a registration after the restore")

        removed.kill()
        shutil.rmtree(removed.data)
        removed.start(f"{AGENT} -join-token {self.admin('invite')} {service('web')}")
        self.wait_for_web(kept)


class Replacement(ClusterTest):
    def wait_for_token(self, admin, flags):
        """Returns a replacement token. The command is refused until gossip reports the old machine as failed."""
        results = []

        def invite():
            results.append(admin.run(f"lictor invite {flags}", self.token))
            return results[-1].returncode == 0

        until(invite, f"a token for {flags}")
        return results[-1].stdout.strip()

    def test_other_host_takes_over_the_name_of_a_server(self):
        self.create_cluster()
        old, new = self.servers[1], self.stranger
        self.assertIn("still alive", self.first.run(f"lictor invite -server -replace {old.name}", self.token).stderr)
        old.kill()
        token = self.wait_for_token(self.first, f"-server -replace {old.name}")
        self.assert_refused(new, f"{SERVER} -node other -join-token {token}", "replaces the machine `server-2`")
        new.start(f"{SERVER} -join-token {token}")
        self.wait_for_voters()
        self.assertRegex(self.admin("operator raft list-peers"), rf"{old.name} .* {new.address}:8300")
        self.wait_for_web(new, *self.clients)

        # The old machine learns why it cannot return, and does not disturb its successor.
        old.start()
        until(lambda: "was removed from the cluster" in old.log(), "the old server to report its removal")
        self.wait_for_writes(new, *self.clients)
        self.wait_for_voters()

    def test_wiped_first_server_and_client_return_under_their_names(self):
        self.create_cluster()
        admin, client = self.servers[1], self.clients[0]
        for host, flags, command in [(self.first, "-server", SERVER), (client, "", f"{AGENT} {service('web')}")]:
            host.kill()
            host.output(f"rm -rf {DATA_DIR}/*")
            host.start(f"{command} -join-token {self.wait_for_token(admin, f'{flags} -replace {host.name}')}")
        self.wait_for_voters()
        self.wait_for_web(*self.members)

    def test_removal_of_several_machines_continues_after_an_error(self):
        self.init()
        self.enrol_clients()
        removal = self.first.run("lictor operator machine remove client-1 unknown client-2", self.token)
        self.assertEqual((removal.returncode, removal.stdout.count("Removed machine")), (1, 2))
        for client in self.clients:
            until(lambda c=client: "was removed" in c.run("lictor status").stderr, f"the cause at {client.name}")


class Certificates(ClusterTest):
    def wait_for_generation(self, generation, *hosts):
        for host in hosts:
            until(lambda h=host: h.certificate()["generation"] == generation, f"a renewal at {host.name}")

    def test_renewals_and_rotation_fail_no_request(self):
        self.create_cluster()
        self.wait_for_writes(*self.members)
        chains = {host: set() for host in self.members}

        def renewals():
            for host, seen in chains.items():
                seen.add(host.certificate()["chain"])
            return min(map(len, chains.values())) - 1

        def write():
            return [host.http("PUT", f"kv/{host.name}", self.token, "1") for host in self.members]

        def query():
            return [host.dig("web.service.consul") for host in self.members]

        invitation = self.admin("invite")
        with repeat(write) as writes, repeat(query) as queries:
            for count in range(1, RENEWALS + 1):
                until(lambda c=count: renewals() >= c, f"renewal {count} of every agent")
                if count == RENEWALS // 2:
                    self.admin("operator ca rotate")
        print(f"{5 * len(writes)} writes, {5 * len(queries)} queries", file=sys.__stderr__)
        self.assertTrue(writes and queries)
        failures = [reply for replies in writes for reply in replies if reply != (200, "true")]
        # On an overloaded machine the servers lengthen their timeouts, and that ends the leader's term.
        if any("adjusting heartbeat and election timeouts" in server.log() for server in self.servers):
            failures = [reply for reply in failures if "the leader was lost before it confirmed" not in reply[1]]
        self.assertEqual(failures, [])
        self.assertEqual([result for result in queries if result != [[c.address for c in self.clients]] * 5], [])
        self.wait_for_generation(2, *self.members)
        # Open connections hide a bad certificate, so a new machine connects, with a token from before the rotation.
        self.stranger.start(f"{AGENT} -join-token {invitation}")
        self.wait_for_writes(self.stranger)

    def test_cluster_returns_after_all_certificates_expire(self):
        self.create_cluster()
        self.admin("kv put before downtime")
        for host in self.members:
            host.kill()
        earliest_start = time.monotonic() + DOWNTIME
        self.wait_for_expiry(*self.members)
        wait_until(lambda: time.monotonic() >= earliest_start, DOWNTIME + 1, "the end of the downtime", pause=0.5)
        # A client agent starts without any server.
        self.clients[0].start()
        for host in self.clients[1], *self.servers:
            host.launch()
        self.wait_for_writes(*self.members)
        self.wait_for_web(*self.members)
        self.assertEqual(self.admin("kv get before"), "downtime")

    def test_overdue_renewal_is_reported(self):
        self.init()
        self.enrol_clients()
        client = self.clients[0]
        self.wait_for_writes(client)

        def check():
            return self.first.run("lictor status -check", self.token)

        def gauge(name):
            _, text = client.http("GET", "agent/metrics?format=prometheus", self.token)
            return float(re.search(rf"^lictor_certificate_{name} (\S+)", text, re.M)[1])

        self.assertEqual(gauge("lifetime"), CERTIFICATE_TTL)
        # Gossip keeps working.
        client.output("ip rule add dport 8300 prohibit")
        until(lambda: re.search("certificate on client-1 .*renewal is overdue", check().stdout), "the warning")
        self.assertEqual(check().returncode, 1)
        self.assertIn("renewal is overdue", self.first.http("GET", "internal/ui/overview", self.token)[1])
        self.assertLess(gauge("expiry"), CERTIFICATE_TTL / 3)
        client.output("ip rule del dport 8300 prohibit")
        until(lambda: check().returncode == 0, "the end of the warning")

    def test_running_client_renews_after_a_missed_rotation_but_not_for_lack_of_a_leader(self):
        # The server that signs a certificate sets its lifetime, so all servers need the long one.
        server = SERVER.replace(f'"{CERTIFICATE_TTL}s"', '"1h"')
        self.init(f"{server} -init")
        self.enrol_other_servers(server)
        self.enrol_clients()
        self.wait_for_voters()
        client = self.clients[0]
        client.output("ip rule add dport 8300 prohibit")
        self.admin("operator ca rotate -now")
        self.wait_for_generation(2, *self.servers, self.clients[1])
        client.output("ip rule del dport 8300 prohibit")
        self.wait_for_generation(2, client)
        self.wait_for_writes(*self.members)

        chain = client.certificate()["chain"]
        for host in self.servers[1:]:
            host.kill()
        time.sleep(15)
        self.assertEqual(client.certificate()["chain"], chain)

    def test_agents_that_miss_a_rotation_return(self):
        self.create_cluster()
        absent, earlier_tokens = (self.servers[2], self.clients[1]), []
        for generation, flags in (2, ""), (3, "-now"):
            with self.subTest(flags):
                for host in absent:
                    host.kill()
                self.wait_for_writes(self.first)
                earlier_tokens.append(self.admin("invite"))
                self.admin(f"operator ca rotate {flags}")
                self.wait_for_generation(generation, *(host for host in self.members if host not in absent))
                self.wait_for_expiry(*absent)
                concurrently(Host.start, absent)
                self.wait_for_generation(generation, *absent)
                self.wait_for_writes(*self.members)
                self.wait_for_voters()
        # `-now` invalidates the join tokens of all earlier CAs.
        for token in earlier_tokens:
            self.assert_refused(self.stranger, f"{AGENT} -join-token {token}", "CA was replaced after the token")
        self.stranger.start(f"{AGENT} -join-token {self.admin('invite')}")
        self.wait_for_writes(self.stranger)
        self.wait_for_web(*self.members)
        # The returned server is needed for the quorum.
        self.servers[1].kill()
        self.wait_for_writes(self.first, *absent)


class GossipKeys(ClusterTest):
    def rotate(self):
        """Repeats each step until the pools skip the stopped agents, and returns the new key."""
        (old,) = self.first.identity()["membership"]["gossip_keys"]
        new = self.admin("keygen")
        for step in f"-install {new}", f"-use {new}", f"-remove {old}":
            until(lambda s=step: self.first.run(f"lictor keyring {s}", self.token).returncode == 0, step)
        return new

    def wait_for_key(self, host, key, pools):
        for pool in pools:
            keyring = host.data / f"serf/{pool}.keyring"
            until(lambda k=keyring: json.loads(k.read_text()) == [key], f"the new key in {keyring}")

    def test_machines_that_miss_a_rotation_return(self):
        self.create_cluster()
        server, client = self.servers[2], self.clients[1]
        server.kill()
        client.kill()
        key = self.rotate()
        server.start()
        client.start(f"{client.command} -join {self.first.address}")
        self.wait_for_key(server, key, ["local", "remote"])
        self.wait_for_key(client, key, ["local"])
        self.wait_for_voters()
        self.wait_for_web(*self.members)

    def test_client_returns_after_its_only_known_server_was_replaced(self):
        self.init()
        self.enrol_clients()
        client = self.clients[1]
        client.kill()
        self.enrol_other_servers()
        self.wait_for_voters()
        key = self.rotate()
        self.first.kill()
        self.wait_for_expiry(client)
        client.start(f"{client.command} -retry-join {self.servers[1].address}")
        self.wait_for_key(client, key, ["local"])
        self.wait_for_web(client, self.servers[1])


class SingleServer(ClusterTest):
    def test_ports_stay_on_loopback_until_the_server_has_had_a_member(self):
        server, client = self.first, self.clients[0]
        single = f"lictor agent -server -bootstrap-expect 1 -data-dir {DATA_DIR}"
        for _ in range(2):
            server.start(single)
            self.assertIn("listen only on loopback: to let other agents join", server.log())
            self.assertEqual(server.dig(f"{server.name}.node.consul"), [server.address])
            for port in 8300, 8301, 8302:
                with self.assertRaises(ConnectionRefusedError):
                    socket.create_connection((server.address, port), TIMEOUT_SECONDS)
            self.assertIn("only on loopback", server.run(f"lictor join {client.address}").stderr)
            local = "-node local -http-port -1 -dns-port -1 -serf-lan-port 0 -join 127.0.0.1"
            self.assertIn("only on loopback", server.run(f"lictor agent -dev -server=false {local}").stderr)
            server.output("lictor kv put colour green; lictor leave")
            server.process.wait(TIMEOUT_SECONDS)

        server.start(f"{single} -bind {server.address}")
        client.start(f"{AGENT} -retry-join {server.address}")
        until(lambda: client.run("lictor kv get colour").stdout == "green\n", "a read through the client agent")

        server.output("lictor leave")
        server.process.wait(TIMEOUT_SECONDS)
        server.start(single)
        self.assertIn("other hosts can join this server", server.log())
        self.wait_for_writes(client)


class Recovery(ClusterTest):
    """Follows the recovery procedures on the pages `production` and `security`."""

    def save_snapshot(self):
        self.admin("kv put before disaster")
        self.admin("snapshot save backup.snap")

    def erase(self, *hosts):
        for host in hosts:
            host.kill()
            shutil.rmtree(host.data)

    def assert_recovered(self, *hosts):
        self.wait_for_writes(*hosts)
        self.wait_for_web(*hosts)
        self.wait_for_renewal(*hosts)
        self.assertEqual(self.clients[0].output("lictor kv get before", self.token), "disaster")

    def test_backup_from_before_a_rotation_recovers_at_a_new_address(self):
        new, client = self.stranger, self.clients[0]
        # The old CA stays trusted for one lifetime, which must include the recovery.
        self.init(SERVER.replace(f'"{CERTIFICATE_TTL}s"', '"1h"') + " -init")
        self.enrol_other_servers()
        token = self.admin("invite -uses 2")
        for host in self.clients:
            host.start(f"{AGENT} -join-token {token} -retry-join {new.address} {service('web')}")
        self.wait_for_voters()
        self.wait_for_web(*self.members)
        self.save_snapshot()
        client.output("lictor snapshot backup backups", self.token)
        self.admin("operator ca rotate")
        for host in self.clients:
            # An agent renews its certificate at every start.
            host.kill()
            host.start()
            until(lambda h=host: h.certificate()["generation"] == 2, f"the new CA at {host.name}")
        self.wait_for_web(*self.clients)

        with repeat(lambda: client.dig("web.service.consul")) as answers:
            self.erase(*self.servers)
            recover = f"lictor operator recover -snapshot {{}} {DATA_DIR}"
            self.assertIn("lacks the gossip keys", new.run(recover.format("backup.snap")).stderr)
            self.assertIn("server-1, server-2", new.run(recover.format("backups/* -node client-1")).stderr)
            steps = new.output(recover.format("backups/*"))
            self.assertIn("machines that were removed since then are valid again", steps)
            new.start(SERVER)
            for host, invite in zip(self.servers[1:], re.findall("lictor invite .*", steps), strict=True):
                host.start(f"{SERVER} -join-token {new.output(invite)}")
            self.first = new
            self.wait_for_voters()
            self.assert_recovered(new, *self.servers[1:], *self.clients)
        self.assertEqual([answer for answer in answers if answer != [c.address for c in self.clients]], [])
        self.assertEqual([host.certificate()["generation"] for host in self.clients], [1, 1])
        until(lambda: new.run("lictor status -check", self.token).returncode == 0, "a healthy status")

    def test_machine_that_the_backup_lacks_reports_that(self):
        self.init()
        self.admin("snapshot backup backups")
        self.enrol_clients()
        self.erase(self.first)
        self.first.output(f"lictor operator recover -snapshot backups/* {DATA_DIR}")
        self.first.start()
        for client in self.clients:
            until(lambda c=client: "do not know this machine" in c.log(), f"the cause in the log of {client.name}")
            self.assertNotEqual(client.run("lictor status -check", self.token).returncode, 0)

    def test_saved_identity_recovers_the_cluster(self):
        self.create_cluster()
        self.first.output(f"tar -C {DATA_DIR} -cf identity.tar identity.json node-id")
        self.save_snapshot()
        lost_token = self.admin("invite")
        self.erase(*self.servers)

        self.first.output(f"mkdir {DATA_DIR}; tar -C {DATA_DIR} -xf identity.tar")
        # A saved certificate is usually older than its lifetime.
        self.wait_for_expiry(self.first)
        self.first.start(f"{SERVER} -bootstrap")
        temporary = re.search(r"SecretID: +(\S+)", self.first.output("lictor acl bootstrap"))[1]
        self.first.output("lictor snapshot restore backup.snap", temporary)
        self.wait_for_writes(self.first)
        # Otherwise client agents wait for the two other servers until `bootstrap_wait` has passed.
        self.admin("operator start-over")
        self.wait_for_writes(*self.clients)

        self.first.kill()
        self.first.start(SERVER)
        self.wait_for_writes(self.first)
        for host in self.servers[1:]:
            self.admin(f"operator machine remove {host.name}")
        self.enrol_other_servers()
        self.wait_for_voters()
        self.assert_recovered(*self.members)
        # This token has the right CA hash, but the snapshot lacks its secret.
        self.assert_refused(self.stranger, f"{AGENT} -join-token {lost_token}", "unknown to this cluster")

    def test_snapshot_alone_recovers_the_data(self):
        self.init()
        self.enrol_clients()
        self.wait_for_web(self.first)
        self.save_snapshot()
        snapshot_token = self.token
        self.erase(self.first, *self.clients)

        self.init()
        # Without this key from `init`, the new cluster is empty, so the restore needs no `-force`.
        self.admin(f"kv delete {self.first.name}")
        self.admin("snapshot restore backup.snap")
        self.token = snapshot_token
        for host in self.clients:
            self.deregister(host)
        self.enrol_clients()
        self.assert_recovered(self.first, *self.clients)


class AutoEncrypt(ClusterTest):
    def start_server(self, settings=""):
        self.first.output("lictor tls ca create; lictor tls cert create -server -dc dc1")
        self.first.start(f"""{SERVER} -bootstrap -hcl '{settings}
            tls {{
              defaults {{
                verify_incoming = true verify_outgoing = true ca_file = "consul-agent-ca.pem"
                cert_file = "dc1-server-consul-0.pem" key_file = "dc1-server-consul-0-key.pem"
              }}
              internal_rpc {{ verify_server_hostname = true }}
            }}
            auto_encrypt {{ allow_tls = true }}'""")
        self.wait_for_writes(self.first)

    def start_client(self, host, settings="", names=""):
        host.start(f"""{AGENT} -retry-join {self.first.address} -hcl '{settings}
            tls {{
              defaults {{ verify_outgoing = true ca_file = "consul-agent-ca.pem" }}
              internal_rpc {{ verify_server_hostname = true }}
            }}
            auto_encrypt {{ tls = true {names} }}'""")

    def test_client_gets_and_renews_a_certificate(self):
        self.start_server()
        client = self.clients[0]
        self.start_client(client, names='dns_san = ["app.example.test"] ip_san = ["192.0.2.7"]')
        self.wait_for_writes(client)
        chain = client.certificate()["chain"]
        (self.directory / "client.pem").write_text(chain)
        names = client.output("openssl x509 -in client.pem -noout -ext subjectAltName")
        for name in "app.example.test", "192.0.2.7", "localhost":
            self.assertIn(name, names)
        self.wait_for_renewal(client)
        client.kill()
        self.wait_for_expiry(client)
        client.start()
        self.wait_for_writes(client)

    def test_client_needs_its_own_token_and_names(self):
        self.token = "aaaaaaaa-1111-4111-8111-111111111111"
        acl = 'acl {{ enabled = true default_policy = "deny" tokens {{ {} = "{}" }} }}'
        self.start_server(acl.format("initial_management", self.token))
        accepted, greedy = self.clients

        def agent_token(host):
            token = json.loads(self.admin(f"acl token create -node-identity {host.name}:dc1 -format json"))
            return acl.format("agent", token["SecretID"])

        clients = [
            (self.stranger, agent_token(accepted)),
            (greedy, agent_token(greedy), 'dns_san = ["server.dc1.consul"]'),
            (accepted, agent_token(accepted)),
        ]
        concurrently(lambda arguments: self.start_client(*arguments), clients)
        self.wait_for_writes(accepted)
        refused = self.stranger, greedy
        self.assertNotIn(200, concurrently(lambda host: host.http("PUT", "kv/refused", self.token, "1")[0], refused))
        for host in refused:
            self.assertIsNone(host.identity().get("certificate"))


class Addresses(ClusterTest):
    def test_agents_follow_their_machines_address_and_return(self):
        template = "{{ GetInterfaceIP `eth0` }}"
        self.init(f"{SERVER} -init -bind '{template}'")
        client, token = self.clients[0], self.admin("invite")
        client.start(f"""{AGENT} -join-token {token} -hcl 'services {{ name = "web" address = "{template}" }}'""")

        def wait_for_addresses():
            names = {"consul.service": self.first, "client-1.node": client, "web.service": client}
            for name, host in names.items():
                for asked in self.first, client:
                    until(lambda a=asked, n=name, h=host: a.dig(f"{n}.consul") == [h.address], f"{name} is current")
            self.wait_for_writes(client)

        wait_for_addresses()
        for host in client, self.first:
            old, host.inside = host.address, host.prefix
            self.network.move(host)
            wait_for_addresses()
            self.assertIn(f"lost its advertised address {old}", host.run("lictor status", self.token).stdout)
            self.assertNotIn("next start", host.output("lictor reload", self.token) + host.log())
            host.output(f"ip address add {old}/24 dev eth0")
            host.address, temporary = old, host.address
            wait_for_addresses()
            host.output("lictor reload", self.token)
            host.output("echo 1 >/proc/sys/net/ipv4/conf/eth0/promote_secondaries")
            host.output(f"ip address del {temporary}/24 dev eth0")
            wait_for_addresses()
            self.assertNotIn("still registered", host.log())

    def test_all_servers_move_at_once(self):
        self.create_cluster()
        for host in self.servers:
            host.inside = host.prefix
            self.network.move(host)
        expected = [host.address for host in self.servers]
        until(lambda: self.clients[0].dig("consul.service.consul") == expected, "the servers' new addresses")
        self.wait_for_writes(*self.members)

    def test_lone_server_avoids_an_interface_that_its_clients_cannot_reach(self):
        self.init()
        self.enrol_clients()
        self.wait_for_web(self.first)
        self.first.output("ip link add eth1 up type veth peer name other && ip link set other up")
        self.first.output("ip address add 192.168.50.2/24 dev eth1 && ip link set eth0 down")
        until(lambda: "not reachable from 192.168.50.2" in self.first.log(), "the refusal to move")
        self.assertEqual((self.first.data / "advertise-addr").read_text(), self.first.address)

    def test_address_without_a_carrier_stays_out_of_dns(self):
        self.init()
        client, address = self.clients[0], "10.78.0.2"
        client.output("ip link add eth1 up type veth peer name front netns " + str(os.getpid()))
        client.output(f"ip address add {address}/24 dev eth1")
        subprocess.run("ip address add 10.78.0.1/24 dev front && ip link set front up", shell=True, check=True)
        client.start(f"{AGENT} -join-token {self.admin('invite')} -advertise {address} {service('web')}")
        for state, expected in [("up", [address]), ("down", []), ("up", [address])]:
            subprocess.run(["ip", "link", "set", "front", state], check=True)
            until(lambda e=expected: self.first.dig("web.service.consul") == e, f"DNS follows a link that is {state}")
        self.assertIn("eth1 has no carrier", client.log())

    def test_agent_leaves_a_deprecated_address_for_good(self):
        template = "{{ GetAllInterfaces | include `network` `fd00::/8` | sort `address` | limit 1 | attr `address` }}"
        self.first.output("ip address add fd00:a::1/64 dev eth0 nodad")
        web = f'services {{ name = "web" address = "{template}" }}'
        self.first.start(f"{AGENT} -server -bootstrap -bind '{template}' -hcl '{web}'")
        self.first.output("ip address add fd00:b::1/64 dev eth0 nodad")
        self.first.output("ip address change fd00:a::1/64 dev eth0 preferred_lft 0")
        until(lambda: self.first.dig("web.service.consul AAAA") == ["fd00:b::1"], "the stable address")
        self.first.output("lictor reload")
        self.assertEqual(self.first.dig("web.service.consul AAAA"), ["fd00:b::1"])
        self.first.kill()
        self.first.start()
        self.assertIn("[fd00:b::1]:8301", self.first.log())


def select_tests(patterns):
    """Returns the names of the tests that match, with the long ones first."""
    names = [
        f"{case.__name__}.{test}"
        for case in ClusterTest.__subclasses__()
        for test in unittest.defaultTestLoader.getTestCaseNames(case)
    ]
    selected = [name for name in names if not patterns or {name, name.split(".")[0]} & set(patterns)]
    return sorted(selected, key=lambda name: not re.search("Certificates|removed_machine|saved_identity|backup", name))


def run_in_subprocess(name):
    result = subprocess.run([sys.executable, __file__, name], capture_output=True, text=True)
    print(f"=== {name}\n{result.stdout}{result.stderr}", flush=True)
    return result.returncode == 0


def main():
    names = select_tests(sys.argv[1:])
    if not names:
        sys.exit("no test matches")
    if len(names) > 1:
        with ThreadPoolExecutor(JOBS) as pool:
            results = list(pool.map(run_in_subprocess, names))
        sys.exit(0 if all(results) else f"{results.count(False)} of {len(names)} tests failed")
    if not isolate():
        sys.exit("these tests need `ip` and permission to create namespaces")
    ClusterTest.network = Network(len(NAMES))
    unittest.main(buffer=True)


if __name__ == "__main__":
    main()
