"""Reads `accepted.txt`, whose header describes the format."""

import configparser
import fnmatch
import re
import sys
from pathlib import Path

from generate import FACTS

ACCEPTED = Path(__file__).with_name("accepted.txt")
UPGRADES = Path(__file__).resolve().parents[3] / "src/manual/upgrades.md"
KEYS = ["versions", "reason", "upgrades", "lasts", "kinds"]


class AcceptedKinds:
    def __init__(self, version):
        """Validates all entries, and retains those for the old `version`."""
        parser = configparser.ConfigParser(interpolation=None)
        parser.read_string(ACCEPTED.read_text(), ACCEPTED.name)
        manual, self.patterns = " ".join(UPGRADES.read_text().split()), []
        for title in parser.sections():
            entry, place = parser[title], f"{ACCEPTED.name}: [{title}]"
            if set(entry) != {*KEYS} or not all(entry.values()):
                sys.exit(f"{place}: an entry needs exactly the keys {', '.join(KEYS)}")
            if not (duration := re.fullmatch(r"([1-9]\d*) s", entry["lasts"])):
                sys.exit(f"{place}: `lasts` must be a duration such as `10 s`")
            if " ".join(entry["upgrades"].split()) not in manual:
                sys.exit(f"{place}: {UPGRADES.name} does not contain {entry['upgrades']!r}")
            for line in filter(None, entry["kinds"].splitlines()):
                words = line.split()
                if words[2:5:2] != ["->", "if"]:
                    sys.exit(f"{place}: {line!r} does not have the form `OBSERVATION OLD -> NEW if FACT...`")
                for fact in re.findall(r"[^!| ]+", " ".join(words[5:])):
                    if not has_match(fact, FACTS):
                        sys.exit(f"{place}: {fact!r} is not one of the facts {', '.join(FACTS)}")
                if version in entry["versions"].split():
                    self.patterns.append((title, words[:4], words[5:], int(duration[1])))

    def find_title(self, difference):
        """Returns the title of the first entry that accepts the difference, or `None`."""
        words = difference.change.split()
        for title, change, conditions, duration_s in self.patterns:
            facts = difference.list_recent_facts(duration_s)
            is_same_change = all(has_match(pattern, [word]) for pattern, word in zip(change, words, strict=True))
            if is_same_change and all(has_match(pattern, facts) for pattern in conditions):
                return title


def has_match(pattern, words):
    return pattern.startswith("!") != any(fnmatch.filter(words, it) for it in pattern.removeprefix("!").split("|"))
