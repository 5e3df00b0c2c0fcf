"""The page `moving`, command by command, and a lock that is held across it."""

import contextlib
import os
import re
import socket
import subprocess
import threading
from pathlib import Path

from machines import ACL, CONSUL, LICTOR, ROOT, SERVER, Site, address, leader_of, meanwhile, until

PAGE = Path(ROOT, "src/cli/manual/moving.md").read_text().replace("10.0.0.", address(""))


class Switch(Site):
    def step(self, commands, *machines):
        """Runs commands of the page on each machine; this test is their systemd."""
        for machine in machines:
            for program, *words in map(str.split, commands.splitlines()):
                if program == "systemctl":
                    getattr(machine[words[1]], words[0])()
                else:
                    subprocess.run([machine[program].binary, *words], env=machine["consul"].environment(), cwd=self.folder, check=True)

    def build(self):
        """Three servers and two machines with a service each, all with Consul running and lictor installed."""
        common, ports = re.findall(r"```hcl\n(.*?)```", PAGE, re.S)
        olds = self.three_consuls(ACL)
        olds += [self.agent(CONSUL, number, ACL, f'retry_join = ["{address(1)}"]').start().ready() for number in (4, 5)]
        machines = []
        for number, old in enumerate(olds, 1):
            own = [ACL, common.replace("/var/lib", os.path.dirname(old.data))]
            new = self.agent(LICTOR, number, *own, SERVER.format(3), ports, ports=9000) if number < 4 else self.agent(LICTOR, number, *own)
            machines.append({"consul": old, "lictor": new})
        olds[0].put("acl/token/00000000-0000-0000-0000-000000000002", {"ServiceIdentities": [{"ServiceName": "reader"}]})
        self.spawn(olds[0], "python3", "-m", "http.server", "-b", address(9), "-d", self.folder, "8080")
        for old in olds[3:]:
            checks = [{"TTL": "1h"}, {"HTTP": f"http://{address(9)}:8080/", "Interval": "5s"}]
            old.put("agent/service/register", {"Name": "web", "Port": 80, "Checks": checks})
            old.put("agent/check/pass/service:web:1")
            old.put("agent/service/register", {"Name": "resting"})
            old.put("agent/service/maintenance/resting?enable=true")
        return machines[:3], machines[3:]

    def test_the_page_moves_a_site_and_back(self):
        inspect, start, rehearse, freeze, restore, swap, finish, save, swap_back, restore_back = re.findall(r"```sh\n(.*?)```", PAGE, re.S)
        servers, clients = self.build()
        # Either agent of such a machine has these ports.
        holder, watcher = (client["consul"] for client in clients)
        both = [holder.ip, watcher.ip]
        until(lambda: holder.dig("web.service.consul") == watcher.dig("web.service.consul") == both, "both instances")
        session = holder.put("session/create", {"TTL": "10m", "NodeChecks": ["serfHealth"], "ServiceChecks": [{"ID": "service:web:2"}]})["ID"]
        self.assertTrue(holder.put(f"kv/lock?acquire={session}", "mine"))
        holder.put("kv/watched", "first")
        watch = self.spawn(watcher, CONSUL, "watch", "-type=key", "-key=watched", "cat")

        self.step(inspect, servers[0])
        self.step(start, *servers)
        first = [server["lictor"].ready() for server in servers][0]
        self.step(rehearse, servers[0])
        holder.put("kv/last", "1")
        leader = leader_of([server["consul"] for server in servers])
        last = next(server for server in servers if server["consul"] is leader)
        with meanwhile(lambda: [agent.dig("web.service.consul") for agent in (first, holder, watcher)]) as rounds:
            self.step(freeze, *(server for server in servers if server is not last))
            self.step(restore, last)
            for client in clients:
                self.step(swap, client)
                until(lambda: "==> ready" in client["lictor"].log(), "the new agent")
                until(lambda: client["lictor"].dig("web.service.consul") == both, "its DNS")
            self.step(finish, last)
            self.assertEqual(watcher.get("kv/last?raw"), 1)
            holder.put("kv/watched", "moved")
            until(lambda: "bW92ZWQ=" in watch.said(), "the watcher")
        print(len(rounds), "rounds of DNS; unanswered at each agent:", [column.count(None) for column in zip(*rounds)])
        self.assertEqual([answers for answers in rounds if answers[0] != both or any(one not in (both, None) for one in answers)], [])
        self.assertEqual(holder.dig("resting.service.consul"), [])
        self.assertEqual(sorted(holder.get("agent/services")), ["resting", "web"])
        holder.put(f"session/renew/{session}")
        self.assertFalse(watcher.put(f"kv/lock?acquire={watcher.put('session/create')['ID']}"))

        self.step(save, last)
        self.step(swap_back, *servers, *clients)
        for machine in servers + clients:
            machine["consul"].ready()
        self.step(restore_back, last)
        self.assertEqual(watcher.ask("GET", "kv/watched?raw")[1], b"moved")
        until(lambda: leader.dig("web.service.consul") == both, "both instances in Consul")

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
        self.assertNotEqual(self.spawn(new, *lock, "-timeout=50s", "job", "true").wait(), 0)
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
                server = socket.create_connection((self.agent.ip, 8500))
                for ends in [(client, server), (server, client)]:
                    threading.Thread(target=self.carry, args=ends, daemon=True).start()

    @staticmethod
    def carry(source, target):
        with contextlib.suppress(OSError), source:
            while piece := source.recv(65536):
                target.sendall(piece)
