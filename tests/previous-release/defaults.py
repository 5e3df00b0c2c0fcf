"""defaults.py COMMIT: checks that no setting has another default than in that release.

The manual's tables list every setting, and a unit test compares them with the defaults in the code.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

CORRECTED = Path(os.environ["LICTOR_RELEASE_TESTS"], "corrected.txt").read_text().splitlines()
PAGES = ["src/manual/configuration.md", "src/manual/checks.md"]
TABLE = re.compile(r"^\| key \| type \| default \|.*\n((?:\|.*\n)+)", re.MULTILINE)
ROW = re.compile(r"^\| `(?:service\.)?([^`]+)` \|[^|]*\| ([^|]*) \|", re.MULTILINE)


def read_defaults(text):
    return {key: default for rows in TABLE.findall(text) for key, default in ROW.findall(rows)}


def find_changes(page):
    old = read_defaults(subprocess.check_output(["git", "show", f"{sys.argv[1]}:{page}"], text=True))
    new = read_defaults(Path(page).read_text())
    if not new:
        yield f"{page} has no table of settings"
    for key, default in old.items():
        if new.get(key) != default and not any(line.startswith(f"defaults/{key} ") for line in CORRECTED):
            yield f"defaults/{key} was {default!r}, and is {new.get(key)!r}"


if changes := [it for page in PAGES for it in find_changes(page)]:
    sys.exit("\n".join([*changes, "See tests/previous-release/corrected.txt."]))
