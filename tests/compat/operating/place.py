"""Agents on loopback, the manual's own lines, and other programs beside them."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "moving"))
from machines import ACL, LICTOR, MASTER, ROOT, SERVER, Site, address, leader_of, meanwhile, until  # noqa: E402, F401

os.environ["PATH"] = f"{os.path.dirname(LICTOR)}:{os.environ['PATH']}:/usr/sbin"


def manual(page, part):
    """The one block of a page that contains `part`."""
    text = Path(ROOT, "src/manual", page + ".md").read_text()
    (block,) = [block for block in re.findall(r"```\w+\n(.*?)```", text, re.S) if part in block]
    return block


class Place(Site):
    def write(self, name, text):
        path = Path(self.folder, name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return str(path)

    def read(self, name):
        path = Path(self.folder, name)
        return path.read_text() if path.exists() else ""

    def with_files(self, text, *settings):
        """A server that reads `conf/a.hcl`, which has this text for now."""
        server = self.agent(LICTOR, 1, SERVER.format(1), *settings)
        server.flags = ["-config-dir", os.path.dirname(self.write("conf/a.hcl", text))]
        return server.start().ready()

    def cluster(self, count, *settings, of_servers=""):
        """So many servers, and a client as the last agent."""
        join = f"retry_join = {json.dumps([address(number + 1) for number in range(count)])}"
        roles = [[SERVER.format(count), of_servers]] * count + [[]]
        agents = [self.agent(LICTOR, at + 1, join, *role, *settings).start() for at, role in enumerate(roles)]
        return [agent.ready() for agent in agents]

    def sh(self, agent, script, code=0):
        """Runs lines in this test's folder, and returns all that they print; `code=None` takes any end."""
        ended = subprocess.run(["sh", "-ec", script], env=agent.environment(), cwd=self.folder, text=True,
                               stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.assertIn(code, (None, ended.returncode), ended.stdout)
        return ended.stdout

    def unbound(self, agent, number, text):
        """Starts one at port 5300 of an address."""
        conf = self.write(f"unbound-{number}.conf", f"""server:
            interface: {address(number)}@5300
            directory: "{self.folder}"
            chroot: "" username: "" pidfile: "" use-syslog: no do-not-query-localhost: no module-config: iterator
            {text}
            stub-zone: name: "." stub-addr: {address(number)}@9
        """)
        return self.spawn(agent, "unbound", "-d", "-c", conf)


def dig(server, *words):
    ip, port = server.split(":")
    return subprocess.run(["dig", f"@{ip}", "-p", port, *words], capture_output=True, text=True).stdout


def short(server, *words):
    return sorted(line for line in dig(server, "+short", *words).splitlines() if line[:1] not in ("", ";"))
