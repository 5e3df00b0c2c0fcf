"""Runs the drills of the pages `production` and `recovery`, with only their commands, on four machines."""

import re
from pathlib import Path

import lookups
from machines import wait_until

BACKUPS = "/var/backups/lictor"
CLIENT_SETTINGS = 'addresses { dns = "0.0.0.0" }\nservice { name = "web" }'


class Site:
    def __init__(self, servers, client, from_page):
        self.servers, self.client, self.from_page = servers, client, from_page
        self.token, self.backup_token, self.command_count = "", "", 0

    def run_drills(self):
        first, second, third = self.servers
        self.create()
        self.drill("replace the first server", lambda: self.replace(first, second))
        second.sh("systemctl start lictor-snapshot")
        self.drill("replace another server", lambda: self.replace(third, first))
        self.drill("recover from losing a majority", self.recover_from_survivor)
        self.enable_backups(first)
        backup = self.rotate_keys()
        self.drill("recover from losing all servers", lambda: self.recover(backup))

    def admin(self, machine, script, **options):
        return machine.sh(f"export CONSUL_HTTP_TOKEN={self.token}\n{script}", **options)

    def type(self, machine, script):
        """Runs commands as the operator, and counts them."""
        self.command_count += len(script.strip().splitlines())
        return self.admin(machine, script)

    def join(self, machine, token):
        self.type(machine, self.from_page("join_token =").replace("TOKEN", token))

    def create(self):
        first = self.servers[0]
        first.sh(self.from_page("init = true"))
        wait_until("the server is in DNS", lambda: first.dig("consul.service.consul") == first.address)
        self.token = first.sh("cat /var/lib/lictor/management.token")
        server_token, client_token = first.sh(self.from_page("lictor invite -uses")).split()
        for server in self.servers[1:]:
            self.join(server, server_token)
        self.client.write("/etc/lictor.d/web.hcl", CLIENT_SETTINGS)
        self.join(self.client, client_token)
        self.wait_until_whole()
        self.admin(first, "lictor kv put colour green")
        self.backup_token = self.create_token("create -name backup")
        for server in self.servers:
            self.enable_backups(server)
        self.client.sh(f"""
            export CONSUL_HTTP_TOKEN={self.create_token("-service-identity web")}
            lictor maint -enable -drain -force -grace 0s -service web
            lictor maint -disable -wait -service web
        """)
        wait_until("web is in DNS again", lambda: self.client.dig("web.service.consul"))

    def create_token(self, part):
        return re.search(r"SecretID: +(\S+)", self.admin(self.servers[0], self.from_page(part)))[1]

    def enable_backups(self, server):
        server.sh(self.from_page("lictor-snapshot.timer").replace("SECRET_ID", self.backup_token))

    def wait_until_whole(self):
        def is_whole():
            peers = self.admin(self.client, "lictor operator raft list-peers", fails=None)
            status = self.admin(self.client, "lictor status -check", fails=None)
            return len(re.findall(r"(leader|follower) +true", peers)) == 3 and status.startswith("OK")

        wait_until("three servers vote and the status is OK", is_whole)

    def drill(self, name, action):
        self.command_count = 0

        def act():
            action()
            self.wait_until_whole()

        seen = lookups.during(act, {"client": lambda: lookups.dig(self.client)})["client"]
        print(f"    {name}: {self.command_count} commands; at the client agent: {seen}")
        assert list(seen.outcomes) == ["answered"]
        assert self.admin(self.client, "lictor kv get colour") == "green"

    def lose(self, server):
        server.sh("systemctl kill --signal KILL lictor; systemctl stop lictor")
        server.sh("systemctl disable --now lictor-snapshot.timer; systemctl stop lictor-snapshot")
        server.sh("rm -rf /var/lib/lictor/* /etc/lictor.d/*")

    def replace(self, lost, member):
        self.lose(lost)
        command = f"lictor members -status failed -filter 'Name == \"{lost.name}\"'"
        wait_until("the server has failed", lambda: lost.address in self.admin(member, command, fails=None))
        self.join(lost, self.type(member, self.from_page("-replace NODE").replace("NODE", lost.name)))

    def recover_from_survivor(self):
        survivor, *lost = self.servers
        for server in lost:
            self.lose(server)
        self.type(survivor, self.from_page("recover /var").replace("recover", "recover -yes"))
        wait_until("the survivor leads", lambda: self.admin(survivor, "lictor kv get colour", fails=None) == "green")
        for server in lost:
            command = f"lictor members -status alive -filter 'Name == \"{server.name}\"'"
            wait_until("the server has failed",
                       lambda it=server, line=command: it.address not in self.admin(survivor, line, fails=None))
            self.join(server, self.type(survivor, self.from_page("-replace NODE").replace("NODE", server.name)))

    def rotate_keys(self):
        """Returns the backup that the package saves by itself after both rotations."""
        first = self.servers[0]
        self.admin(first, """
            old=$(lictor keyring -list | grep -oE '[^ ]{43}=' | head -n 1) new=$(lictor keygen)
            lictor keyring -install $new; lictor keyring -use $new; lictor keyring -remove $old
        """)
        key = re.search(r"\S{43}=", self.admin(first, "lictor keyring -list"))[0]
        self.wait_for_backup(f"tar -xzOf $file meta.json | grep -qF '[\"{key}\"]'")
        self.admin(first, "lictor operator ca rotate")
        certificate_line = self.admin(first, "lictor operator ca show -pem").splitlines()[1]
        return self.wait_for_backup(f"tar -xzOf $file state.bin | grep -qF '{certificate_line}'")

    def wait_for_backup(self, check):
        script = f"file=$(ls {BACKUPS}/*.snap | tail -n 1); if {check}; then echo $file; fi"
        return Path(wait_until("the newest backup is current", lambda: self.servers[0].sh(script)))

    def recover(self, backup):
        first = self.servers[0]
        for server in self.servers:
            self.lose(server)
        steps = self.type(first, self.from_page("recover -snapshot").replace("BACKUP", str(backup)))
        for invite in re.findall("lictor invite .*", steps):
            (server,) = [server for server in self.servers if f"-replace {server.name} " in invite]
            self.join(server, self.type(first, invite))
