"""Clean Debian machines that run systemd: containers on a network of their own.

The test runs as the first process of its own namespaces. When it ends, however it ends, the kernel ends the machines and
removes their network and their disks, which are in memory.
"""

import os
import platform
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

CGROUP_VARIABLE = "LICTOR_TEST_CGROUP"
# The release of this machine, since the package needs the libc that it was built with.
SUITE = platform.freedesktop_os_release()["VERSION_CODENAME"]
CLEAN_ROOT = Path(__file__).resolve().parents[2] / "target/clean-root" / f"{SUITE}.tar"
# Every machine sees this folder as /packages.
PACKAGES = Path("/run/packages")
PATH = "PATH=/usr/sbin:/usr/bin:/sbin:/bin"


def run(*words, typed="", fails=False, timeout=600):
    """Runs a command, checks whether it failed, and returns all that it printed. `fails=None` allows both."""
    output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    done = subprocess.run(words, input=typed, timeout=timeout, **output)
    assert fails in (None, done.returncode != 0), f"exit code {done.returncode} of {words}:\n{done.stdout}"
    return done.stdout.strip()


def wait_until(what, condition):
    deadline = time.monotonic() + 60
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited a minute until {what}"
        time.sleep(0.1)
    return result


def find_block(part, *pages):
    """Returns the only shell or unit block in these pages of the manual that contains `part`."""
    text = "".join(page.read_text() for page in pages)
    (block,) = [block for block in re.findall(r"```(?:sh|ini)\n(.*?)```", text, re.S) if part in block]
    return block


def isolate(archive=CLEAN_ROOT, packages=(), suite=SUITE):
    """Runs this program again in its own namespaces, and returns only there.

    Creates `archive`, a root with these additional Debian packages, unless it exists.
    """
    if CGROUP_VARIABLE in os.environ:
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        run("ip", "link", "add", "lan", "up", "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "address", "add", "10.0.0.254/24", "dev", "lan")
        PACKAGES.mkdir()
        return
    if not archive.exists():
        archive.parent.mkdir(parents=True, exist_ok=True)
        partial = archive.with_name(f"partial-{archive.name}")
        include = ",".join(["--include=systemd-sysv,dbus", *packages])
        run("mmdebstrap", "--variant=apt", include, '--aptopt=Acquire::Retries "5"', suite, partial)
        partial.rename(archive)
    # Control groups outlive namespaces: those of the machines go below one that this process removes.
    own = Path("/proc/self/cgroup").read_text().splitlines()[-1].removeprefix("0::/")
    cgroup = Path(unified_cgroups(), own, f"lictor-package-{os.getpid()}")
    cgroup.mkdir()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        environment = {**os.environ, CGROUP_VARIABLE: str(cgroup)}
        sys.exit(subprocess.call([*unshare, sys.executable, "-u", *sys.argv], env=environment))
    finally:
        wait_until("the machines have ended", lambda: "populated 0" in (cgroup / "cgroup.events").read_text())
        for folder, _, _ in os.walk(cgroup, topdown=False):
            os.rmdir(folder)


def unified_cgroups():
    """Returns where version 2 of control groups is mounted."""
    return run("findmnt", "--first-only", "--noheadings", "--types", "cgroup2", "--output", "TARGET")


class Machine:
    """A booted copy of the clean root."""

    archive = CLEAN_ROOT
    nspawn_flags = ()

    def __init__(self, name, address):
        self.name, self.address = name, address
        self.root = Path("/run/machines", name)
        self.root.mkdir(parents=True)
        run("tar", "-xf", self.archive, "--numeric-owner", "-C", self.root)
        self.write("/etc/hostname", name)
        self.configure_resolver()
        self._connect()
        self._boot()

    def configure_resolver(self):
        self.write("/etc/resolv.conf", "nameserver 127.0.0.1")

    def reboot(self):
        """Shuts the machine down, and boots it with a new network namespace."""
        self.sh("systemctl poweroff", fails=None)
        self.nspawn.wait(60)
        run("ip", "link", "delete", self.name)
        run("ip", "netns", "delete", self.name)
        self._connect()
        self._boot()

    def _connect(self):
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", self.name, "up", "master", "lan", "type", "veth", "peer", "eth0", "netns", self.name)
        run("ip", "-n", self.name, "address", "add", f"{self.address}/24", "dev", "eth0")
        run("ip", "-n", self.name, "link", "set", "eth0", "up")
        run("ip", "-n", self.name, "link", "set", "lo", "up")
        # A closed port refuses every question, as it does on loopback, and not only the first few.
        run("ip", "netns", "exec", self.name, "tee", "/proc/sys/net/ipv4/icmp_ratemask", typed="0")

    def _boot(self):
        cgroup = tempfile.mkdtemp(prefix=self.name, dir=os.environ[CGROUP_VARIABLE])
        os.chmod(cgroup, 0o755)
        # systemd-nspawn sees only version 2, so that it creates nothing in the hierarchies of version 1.
        script = f'echo 0 >"$1/cgroup.procs"; mount --bind {unified_cgroups()} /sys/fs/cgroup; shift; exec "$@"'
        self.nspawn = nspawn = subprocess.Popen([
            "unshare", "--mount", "sh", "-ec", script, "sh", cgroup,
            "systemd-nspawn", "--quiet", "--boot", "--register=no", "--keep-unit", "--console=passive",
            "--link-journal=no", "--resolv-conf=off", f"--directory={self.root}", f"--bind-ro={PACKAGES}:/packages",
            f"--network-namespace-path=/run/netns/{self.name}", *self.nspawn_flags,
        ], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

        def systemd():
            assert nspawn.poll() is None, "systemd-nspawn has ended"
            return run("pgrep", "--parent", str(nspawn.pid), "--exact", "systemd", fails=None)

        self.pid = wait_until(f"{self.name} runs systemd", systemd)
        states = ("running", "degraded")
        wait_until(f"{self.name} has booted", lambda: self.sh("systemctl is-system-running", fails=None) in states)

    def sh(self, script, **options):
        """Runs a script as the machine's root; see `run`."""
        environment = ["env", "-i", PATH, "DEBIAN_FRONTEND=noninteractive"]
        return run("nsenter", "--all", "--target", self.pid, *environment, "bash", "-ec", script, **options)

    def write(self, path, text):
        (self.root / path.lstrip("/")).write_text(text + "\n")

    def dig(self, name, port=8600):
        """Asks the machine's agent over the machine's loopback."""
        return run("ip", "netns", "exec", self.name, "dig", "+short", "@127.0.0.1", "-p", str(port), name, fails=None)
