#!/usr/bin/env python3
"""Times README's commands in a fresh clone of HEAD. The crates must already be downloaded.

    tests/bench/run build
"""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from report import show

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support import ROOT, short, wait_until  # noqa: E402


def time_first_answer(clone: str) -> float:
    agent = subprocess.Popen("cargo run -- agent -dev -config-dir zones/example".split(), cwd=clone, stdout=sys.stderr)

    def has_answered() -> bool:
        assert agent.poll() is None, "`cargo run` has exited"
        return bool(short("127.0.0.1:8600", "web.service.consul"))

    try:
        return wait_until(has_answered, 3_600, "the first answer", pause=1)
    finally:
        agent.kill()
        agent.wait()


def main() -> None:
    os.environ.pop("LICTOR", None)
    with tempfile.TemporaryDirectory(prefix="build-") as clone:
        subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True)
        os.environ.update(CARGO_NET_OFFLINE="true", CARGO_TARGET_DIR=f"{clone}/target")
        rows = {"time until the first `dig` is answered (s)": time_first_answer(clone)}
        for arguments in (["test"], ["install", "--locked", "--path", ".", "--root", "target/installed"]):
            started = time.monotonic()
            subprocess.run(["cargo", *arguments], cwd=clone, stdout=sys.stderr, check=True)
            rows[f"`cargo {arguments[0]}` (s)"] = time.monotonic() - started
    show({"lictor": [rows]})


if __name__ == "__main__":
    main()
