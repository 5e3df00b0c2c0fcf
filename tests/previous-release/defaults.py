"""defaults.py OLD NEW: checks that no default has changed. The configuration tests show only what differs from them."""

import os
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support import SERVER, Agent, until  # noqa: E402

CORRECTED = Path(os.environ["LICTOR_RELEASE_TESTS"], "corrected.txt").read_text().splitlines()
VARYING = {"DataDir", "NodeID", "Revision"}


def read_defaults(binary, settings):
    with tempfile.TemporaryDirectory() as directory:
        agent = Agent(binary, directory, 1, [settings]).start()
        try:
            until(lambda: agent.ask("GET", "agent/self")[0] == 200, f"the API of {binary}")
            return agent.get("agent/self")["DebugConfig"]
        finally:
            agent.kill()


def find_changes(old, new, path):
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old.keys() - VARYING:
            yield from find_changes(old[key], new.get(key), f"{path}/{key}")
    elif old != new and not any(line.startswith(f"{path} ") for line in CORRECTED):
        yield f"{path} was {old!r}, and is {new!r}"


for role in (SERVER.format(1), "server = false"):
    if changes := list(find_changes(*(read_defaults(binary, role) for binary in sys.argv[1:]), "defaults")):
        sys.exit("\n".join(changes))
