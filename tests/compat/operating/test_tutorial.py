"""Runs the code blocks of the tutorial and of several guides, in order, and compares their output.

Each page gets one shell in the sandbox of `tests/compat/resolver`, which has its own network, /etc and process
namespace. The default ports are therefore free, and all processes exit with the shell.
"""

import os
import re
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

from place import LICTOR, MASTER, ROOT, until

SANDBOX = Path(ROOT, "tests/compat/resolver/machine.sh")
IS_RESOLVED_INSTALLED = os.path.exists("/lib/systemd/systemd-resolved")
RESOLVED_ROOT = os.environ.get("RESOLVED_ROOT", "/" if IS_RESOLVED_INSTALLED else f"{ROOT}/target/resolved")

# These commands show a state that takes time to settle, so they are retried. All others must succeed at once.
POLLED_COMMANDS = ("dig ", "lictor status")
POLL_TIMEOUT_S = 60
PLACEHOLDERS = {"<...>\n": r"(?:.*\n)*", "<n>": r"\d+", "<uuid>": r"[0-9a-f-]{36}", "<id>": r"[0-9a-f]{8}",
                "<time>": r"[\d-]+ [\d:]+"}
DEV_TABLE_ROW = re.compile(r"^([sc]\d+) +(\S.*?) +(127\S+) +(127\S+)(?: +\d+)?$", re.M)


class Pages(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="tutorial-")))
        self.shell = Shell(self.directory)
        self.addCleanup(self.shell.close)

    def test_tutorial(self):
        # Start like a desktop: systemd-resolved is running, and has no drop-in directory.
        self.check("rmdir /etc/systemd/resolved.conf.d && echo nameserver 127.0.0.53 >/etc/resolv.conf")
        self.check('systemctl restart systemd-resolved; sudo() { "$@"; }')
        self.run_page("tutorial")

    def test_services(self):
        self.run_page("services", {"Define a service in a file": self.wait_for_agent})

    def test_kv(self):
        acl = f'acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MASTER}" }} }}'
        self.check(f"export CONSUL_HTTP_TOKEN={MASTER}; lictor agent -dev -node n1 -hcl '{acl}' >agent.log 2>&1 &")
        self.wait_for_agent()
        create_token = "lictor acl token create -policy-name app-write -format json | jq -r .SecretID"
        self.run_page("kv", {"Keys": lambda: self.check(f"CONSUL_HTTP_TOKEN=$({create_token})")})
        self.check("cat color.conf", "blue\n")

    def test_locks(self):
        self.check("lictor agent -dev -node n1 >agent.log 2>&1 &")
        self.wait_for_agent()
        self.run_page("locks")

    def test_queries(self):
        self.run_page("queries")

    def wait_for_agent(self):
        self.check("lictor status", "<...>\nconsul   1 of 1\n")

    def run_page(self, page, preparations=None):
        """Runs a page. `preparations` maps a section's heading to a function that runs before that section."""
        preparations = dict(preparations or {})
        for section in Path(ROOT, "src/manual", f"{page}.md").read_text().split("\n## "):
            if prepare := preparations.pop(section.splitlines()[0], None):
                prepare()
            self.run_section(section)
        self.assertEqual(preparations, {})

    def run_section(self, text):
        blocks = re.findall(r"(.*)\n\n```(.+)\n((?s:.*?))```", text)
        self.assertEqual(2 * len(blocks), text.count("```"))
        for introduction, language, block in blocks:
            if language == "json":
                (name,) = re.findall(r"Save this as `(.+)`", introduction)
                (self.directory / name).write_text(block)
            elif language == "sh":
                for command in block.splitlines():
                    self.check(command)
            elif "/etc/cron.d/" in text and language == "text":
                command = block.strip().split(maxsplit=6)[6].replace("/etc/app/", "").replace("sleep 60", "sleep 0")
                self.check(f"echo secret >token; {command.replace('run-report', 'echo ran')}", "ran\n")
            else:
                self.assertIn(language, ("console", "console show"))
                # Indented lines continue the command.
                for command, expected in re.findall(r"^\$ (.*(?:\n  .*)*)\n((?:(?!\$ ).*\n)*)", block, re.M):
                    self.check(command, expected)

    def check(self, command, expected="<...>\n"):
        """Asserts that a command succeeds and prints the expected output."""
        deadline = time.monotonic() + (POLL_TIMEOUT_S if command.startswith(POLLED_COMMANDS) else 0)
        while True:
            status, output = self.shell.run(command)
            if status == 0 and is_match(expected, output):
                return
            if deadline <= time.monotonic():
                self.fail(f"$ {command}\nexpected:\n{expected}got, with exit code {status}:\n{output}")
            time.sleep(0.1)


class Shell:
    """A bash process in a new sandbox, which keeps its variables and jobs between commands."""

    def __init__(self, directory):
        self.output = directory / "shell.log"
        unshare = ["unshare", *(["--map-root-user"] if os.geteuid() else [])]
        unshare += ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        # The sandbox script sets up the namespaces, and returns after it has read a line.
        script = 'echo | . "$0"; cd "$HOME"; PATH=/run/bin:$PATH exec bash'
        environment = {"PATH": "/usr/bin:/usr/sbin:/bin:/sbin", "HOME": directory, "TMPDIR": directory}
        with self.output.open("wb") as output:
            self.process = subprocess.Popen(
                [*unshare, "sh", "-ec", script, SANDBOX, LICTOR, RESOLVED_ROOT],
                env=environment, stdin=subprocess.PIPE, stdout=output, stderr=output, bufsize=0,
            )
        self.commands_count = 0

    def run(self, command):
        """Returns a command's exit code and its output, which always ends with a newline unless it is empty."""
        self.commands_count += 1
        result = self.output.with_name(f"command-{self.commands_count}.log")
        # A terminal hides curl's progress meter; a file does not.
        script = f'curl() {{ command curl --no-progress-meter "$@"; }}\n{{ {command}\n}} >{result} 2>&1 </dev/null\n'
        self.process.stdin.write(f'{script}echo "done {self.commands_count} $?"\n'.encode())

        def find_status():
            log = self.output.read_text()
            assert self.process.poll() is None, f"the shell has exited:\n{log}"
            return re.search(rf"^done {self.commands_count} (\d+)\n", log, re.M)

        until(find_status, f"the end of `{command}`")
        output = result.read_text()
        return int(find_status()[1]), output and output.removesuffix("\n") + "\n"

    def close(self):
        self.process.stdin.close()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


def is_match(expected, output):
    pattern = re.escape(normalize(expected))
    for placeholder, replacement in PLACEHOLDERS.items():
        pattern = pattern.replace(re.escape(placeholder), replacement)
    return re.fullmatch(pattern, normalize(output)) is not None


def normalize(text):
    """Removes the PIDs from a table of `lictor dev` and sorts its states, because any server may be the leader."""
    states = iter(sorted(row[2] for row in DEV_TABLE_ROW.finditer(text)))
    return DEV_TABLE_ROW.sub(lambda row: f"{row[1]} {next(states)} {row[3]} {row[4]}", text)
