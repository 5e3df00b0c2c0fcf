"""The page `moving`, command by command, and a lock that is held across it."""

import contextlib
import copy
import os
import re
import shutil
import socket
import subprocess
import threading
from pathlib import Path

from machines import (ACL, ANONYMOUS, CONSUL, LICTOR, PATIENCE, ROOT, SERVER, STABLE_LEADER, Site, address, dig,
                      leader_of, meanwhile, until)

PAGE = Path(ROOT, "src/manual/moving.md").read_text().replace("10.0.0.", address(""))
# An external service: no agent runs it, so it is in the catalog whichever agents are down.
EXTERNAL = {"Node": "external", "Address": "192.0.2.1", "Service": {"Service": "db"}}
UNBOUND = """server:
  interface: {ip}@8053
  directory: "{folder}"
  chroot: ""
  username: ""
  pidfile: ""
  use-syslog: no
  module-config: "iterator"
  do-not-query-localhost: no
  cache-max-ttl: 0
  local-zone: "." refuse
  local-zone: "consul." transparent
forward-zone:
  name: "consul"
"""


class Switch(Site):
    def step(self, commands, *machines):
        """Runs commands of the page on each machine. After each one, the resolvers must still get answers."""
        for machine in machines:
            for line in commands.splitlines():
                if line.startswith("systemctl"):
                    _, verb, unit = line.split()
                    self.systemctl(verb, machine[unit])
                else:
                    self.shell(line, machine)
                for name, resolver in self.resolvers.items():
                    until(lambda: dig(resolver, "db.service.consul", "+notcp") == [EXTERNAL["Address"]],
                          f"an answer from {name} after `{line}` on {machine['consul'].name}")

    def shell(self, line, machine):
        # CONSUL_HTTP_ADDR is the machine's port 8500, like the default address on a real machine.
        environment = {**machine["consul"].environment(), "PATH": f"{self.folder}/bin:{os.environ['PATH']}"}
        line = line.replace("/etc/lictor.d", str(machine["etc"]))
        subprocess.run(["timeout", str(PATIENCE), "sh", "-c", line], env=environment, cwd=self.folder, check=True)

    def systemctl(self, verb, agent):
        if verb in ("stop", "restart") and agent.is_running():
            agent.stop()
        if verb in ("start", "restart") and not agent.is_running():
            starts = agent.log().count("==> ready") if agent.process else 0
            agent.start()
            # lictor's unit has `Type=notify`.
            until(lambda: agent.binary == CONSUL or agent.log().count("==> ready") > starts, f"the start of {agent.name}")

    def tls_settings(self, binary, is_server):
        """Returns additional settings for an agent. Subclasses override this to enable TLS."""
        return []

    def finish_rollback(self, clients):
        """Runs after Consul has restored lictor's snapshot. Subclasses override this to add steps."""

    def build(self):
        """Three servers and two machines with a service each, all with Consul running and lictor installed."""
        common, ports, temporary_ports = re.findall(r"```hcl\n(.*?)```", PAGE, re.S)
        Path(self.folder, "bin").mkdir()
        for name, binary in [("consul", CONSUL), ("lictor", LICTOR)]:
            Path(self.folder, "bin", name).symlink_to(os.path.abspath(binary))
        olds = self.three_consuls(ACL, STABLE_LEADER, *self.tls_settings(CONSUL, is_server=True))
        client = [ACL, f'retry_join = ["{address(1)}"]', *self.tls_settings(CONSUL, is_server=False)]
        olds += [self.agent(CONSUL, number, *client).start().ready() for number in (4, 5)]
        machines = []
        for number, old in enumerate(olds, 1):
            new = self.agent(LICTOR, number, ACL, common.replace("/var/lib", os.path.dirname(old.data)))
            new.settings += self.tls_settings(LICTOR, is_server=number < 4)
            etc = Path(old.data).with_name("lictor.d")
            etc.mkdir()
            new.flags = [f"-config-dir={etc}"]
            if number < 4:
                (etc / "server.hcl").write_text(f"{SERVER.format(3)}\n{ports}")
                (etc / "zz-move.hcl").write_text(temporary_ports)
            machines.append({"consul": old, "lictor": new, "etc": etc})
        olds[0].put(f"acl/token/{ANONYMOUS}", {"ServiceIdentities": [{"ServiceName": "reader"}]})
        olds[0].put("catalog/register", EXTERNAL)
        self.spawn(olds[0], "python3", "-m", "http.server", "-b", address(9), "-d", self.folder, "8080")
        for old in olds[3:]:
            checks = [{"TTL": "1h"}, {"HTTP": f"http://{address(9)}:8080/", "Interval": "5s"}]
            old.put("agent/service/register", {"Name": "web", "Port": 80, "Checks": checks})
            old.put("agent/check/pass/service:web:1")
            old.put("agent/service/register", {"Name": "resting"})
            old.put("agent/service/maintenance/resting?enable=true")
        until(lambda: len(olds[0].get("health/checks/resting")) == 2, "maintenance in the catalog")
        for old in olds:
            until(lambda: old.dig("web.service.consul") == [address(4), address(5)], f"both instances at {old.name}")
        self.start_resolvers(olds[:3])
        return machines[:3], machines[3:]

    def start_resolvers(self, servers):
        """Starts unbound and dnsmasq, which forward `consul.` to port 8600 of all servers and cache nothing."""
        program = lambda name: shutil.which(name, path=os.environ["PATH"] + ":/usr/sbin") or name
        forwarders = "".join(f"  forward-addr: {server.ip}@8600\n" for server in servers)
        settings = Path(self.folder, "unbound.conf")
        settings.write_text(UNBOUND.format(ip=address(6), folder=self.folder) + forwarders)
        self.spawn(servers[0], program("unbound"), "-d", "-c", settings)
        self.spawn(servers[0], program("dnsmasq"), "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
                   "--cache-size=0", "--all-servers", "--bind-interfaces", f"--listen-address={address(7)}", "--port=8053",
                   *(f"--server=/consul/{server.ip}#8600" for server in servers))
        self.resolvers = {"unbound": f"{address(6)}:8053", "dnsmasq": f"{address(7)}:8053"}

    def test_the_page_moves_a_site_and_back(self):
        blocks = re.findall(r"```sh\n(.*?)```", PAGE, re.S)
        servers, clients = self.build()
        self.move(blocks[:8], servers, clients)
        self.go_back(blocks[8:], servers, clients)

    def move(self, blocks, servers, clients):
        inspect, start, rehearse, freeze, restore, swap, check, take_ports = blocks
        # Either agent of such a machine has these ports.
        holder, watcher = (client["consul"] for client in clients)
        both = [holder.ip, watcher.ip]
        session = holder.put("session/create", {"TTL": "1h", "NodeChecks": ["serfHealth"], "ServiceChecks": [{"ID": "service:web:2"}]})["ID"]
        self.assertTrue(holder.put(f"kv/lock?acquire={session}", "mine"))
        holder.put("kv/watched", "first")
        watch = self.spawn(watcher, CONSUL, "watch", "-type=key", "-key=watched", "cat")
        until(lambda: "Zmlyc3Q=" in watch.said(), "the watcher's first result")

        self.step(inspect, servers[0])
        # All at once: a server without a leader reports readiness only after a timeout.
        for server in servers:
            server["lictor"].start()
        self.step(start, *servers)
        for server in servers:
            rehearsing = copy.copy(server["lictor"])
            rehearsing.http = f"{rehearsing.ip}:9500"
            rehearsing.ready()
        self.step(rehearse, servers[0])
        holder.put("kv/last", "1")
        leader = leader_of([server["consul"] for server in servers])
        last = next(server for server in servers if server["consul"] is leader)
        others = [server for server in servers if server is not last]
        asked = [(holder.dns, "+tcp"), (watcher.dns, "+tcp"), *((at, "+notcp") for at in self.resolvers.values())]
        with meanwhile(lambda: [dig(at, "web.service.consul", transport) for at, transport in asked]) as rounds:
            with meanwhile(lambda: dig(f"{address(1)}:9600", "web.service.consul")) as rehearsed:
                self.step(freeze, *others)
                self.step(restore, last)
                for client in clients:
                    self.step(swap, client)
                    until(lambda: client["lictor"].dig("web.service.consul") == both, "its DNS")
            self.assertEqual(watcher.get("kv/last?raw"), 1)
            holder.put("kv/watched", "moved")
            until(lambda: "bW92ZWQ=" in watch.said(), "the watcher")
            self.step(check, last)
            self.step(take_ports, *others, last)
        print(len(rounds), "rounds of DNS; unanswered at each address:", [column.count(None) for column in zip(*rounds)])
        self.assertEqual([answer for answer in rehearsed if answer != both], [])
        self.assertEqual([answers for answers in rounds if any(one not in (both, None) for one in answers)], [])
        for server in servers:
            self.assertFalse(server["consul"].is_running())
            until(lambda: server["lictor"].dig("web.service.consul") == both, "lictor on port 8600")
        self.assertEqual(holder.dig("resting.service.consul"), [])
        self.assertEqual(sorted(holder.get("agent/services")), ["resting", "web"])
        for client in clients:
            client["lictor"].ready()
        holder.put(f"session/renew/{session}")
        self.assertFalse(watcher.put(f"kv/lock?acquire={watcher.put('session/create')['ID']}"))

    def go_back(self, blocks, servers, clients):
        save, swap, wait, restore = blocks
        self.step(save, clients[0])
        self.step(swap, *servers[:2])
        self.step(wait, servers[0])
        self.step(swap, servers[2], *clients)
        self.step(restore, clients[0])
        self.finish_rollback(clients)
        both = [client["consul"].ip for client in clients]
        for machine in servers + clients:
            old = machine["consul"]
            self.assertFalse(machine["lictor"].is_running())
            until(lambda: old.ask("GET", "kv/watched?raw")[1] == b"moved", f"the new value at {old.name}")
            until(lambda: old.dig("web.service.consul") == both, f"both instances at {old.name}")
        for name, resolver in self.resolvers.items():
            until(lambda: dig(resolver, "web.service.consul", "+notcp") == both, f"both instances at {name}")

    def test_consul_lock_holds_its_key_across_a_switch(self):
        old, new = self.server(CONSUL, 1), self.server(LICTOR, 2)
        front = Front(self.enterContext(socket.create_server((address(8), 8500))), old)
        lock = [CONSUL, "lock", f"-http-addr={address(8)}:8500"]
        work = Path(self.folder, "work")
        work.touch()
        first = self.spawn(old, *lock, "job", f"echo holding; while test -e {work}; do sleep 0.1; done")
        until(lambda: "holding" in first.said(), "the first holder")
        new.run("import", "-from", old.http)
        front.switch(new)
        old.kill()
        # Longer than a session lives that nobody renews, and its lock delay.
        self.assertNotEqual(self.spawn(new, *lock, "-timeout=50s", "job", "true").wait(PATIENCE), 0)
        self.assertIsNone(first.poll(), first.said())
        second = self.spawn(new, *lock, "job", f"test -e {work} || echo after")
        work.unlink()
        until(lambda: "after" in second.said(), "the second holder")


class Front:
    """One address for clients, as a load balancer gives it."""

    def __init__(self, listener, agent):
        self.agent, self.clients = agent, []
        threading.Thread(target=self.serve, args=[listener], daemon=True).start()

    def switch(self, agent):
        self.agent = agent
        for client in list(self.clients):
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def serve(self, listener):
        with contextlib.suppress(OSError):
            while True:
                client = listener.accept()[0]
                self.clients.append(client)
                try:
                    server = socket.create_connection((self.agent.ip, 8500))
                except OSError:
                    # The old agent was killed during the switch; the next client gets the new one.
                    client.close()
                    continue
                for ends in [(client, server), (server, client)]:
                    threading.Thread(target=self.carry, args=ends, daemon=True).start()

    @staticmethod
    def carry(source, target):
        with contextlib.suppress(OSError), source:
            while piece := source.recv(65536):
                target.sendall(piece)
