"""Tests `.ci/run` and `.ci/part` in a temporary repository, where one substitute replaces every command they call."""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SCRIPTS = [
    ".ci/cross", ".ci/install", ".ci/lint", ".dist/build", "bin/cargo", "bin/dpkg", "bin/python3", "bin/sudo",
    "tests/package/archive", "tests/package/docker-hosts", "tests/package/run", "tests/past-bugs/run",
    "tests/previous-release/run",
]
# FAILING, HANGING and EMPTY are patterns for the command lines that fail, that hang, and that select no test.
SUBSTITUTE = """#!/usr/bin/env bash
line="${0#"$PWD/"} $*"
echo "${line#bin/}" >>"$CALLS"
[[ $line != *${FAILING:-no pattern}* ]] || { echo "$line has failed"; exit 1; }
[[ $line != *${HANGING:-no pattern}* ]] || { echo hanging; sleep 150; }
case $line in
  *${EMPTY:-no pattern}*) echo "test result: ok. 0 passed; 0 failed; 0 ignored" ;;
  *cargo\\ test* | *cargo\\ sim* | *previous-release*) echo "test result: ok. 2 passed; 0 failed; 1 ignored" ;;
esac
"""


class Run(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        self.checkout, self.calls = self.directory / "checkout", self.directory / "calls"
        # At a low priority, the script would wait for the other tests.
        scripts = dict.fromkeys(SCRIPTS, SUBSTITUTE) | {"bin/nice": '#!/bin/sh\nshift 2\nexec "$@"\n'}
        for name, text in scripts.items():
            path = self.checkout / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o755)
        for name in ".ci/run", ".ci/part", ".gitignore", "Cargo.toml":
            shutil.copy(ROOT / name, self.checkout / name)
        self.git("init")
        self.commit()
        self.groups = {it: self.run_script(f".ci/part --list {it}").split() for it in ("gate", "slices", "release")}

    def git(self, words):
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
        return subprocess.check_output([*command, *words.split()], cwd=self.checkout, stderr=subprocess.STDOUT)

    def commit(self):
        self.git("add .")
        self.git("commit --allow-empty -m change")

    def start_script(self, words, **variables):
        self.calls.write_text("")
        variables |= {"PATH": f"{self.checkout}/bin:{os.environ['PATH']}", "CALLS": str(self.calls),
                      "XDG_CACHE_HOME": str(self.directory / "cache")}
        return subprocess.Popen(words.split(), cwd=self.checkout, env=variables, text=True,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def run_script(self, words, status=0, **variables):
        process = self.start_script(words, **variables)
        output, _ = process.communicate()
        self.assertEqual(process.returncode, status, output)
        return output

    def test_gate_runs_and_installs_one_slice_that_depends_on_the_commit(self):
        selected = set()
        for _ in range(20):
            self.commit()
            output = self.run_script(".ci/run")
            name = re.search(r"^slice: (.*)", output, re.M)[1]
            self.assertEqual(list_parts(output, "passed"), {*self.groups["gate"], name})
            installs = re.findall(r"^\.ci/install (.*)", self.calls.read_text(), re.M)
            self.assertEqual(installs, [" ".join(self.groups["gate"]), name])
            selected.add(name)
        self.assertIn(f"slice: {name}\n", self.run_script(".ci/run"))
        self.assertGreater(len(selected), 1)

    def test_gate_fails_with_a_part_or_an_installation_in_the_background(self):
        name = re.search(r"^slice: (.*)", self.run_script(".ci/run"), re.M)[1]
        self.assertEqual(list_parts(self.run_script(".ci/run", 1, FAILING="--all-targets"), "FAILED"), {"lint"})
        self.assertRegex(self.run_script(".ci/run", 1, FAILING=f"install {name}"), f"install-{name} +FAILED")

    def test_gate_prints_the_output_of_the_background_after_another_failure(self):
        name = re.search(r"^slice: (.*)", self.run_script(".ci/run"), re.M)[1]
        output = self.run_script(".ci/run", 1, FAILING=f"@(install {name}|cargo test)")
        self.assertIn(f"install {name} has failed", output)

    def test_termination_ends_the_running_part(self):
        process = self.start_script(".ci/run slow", HANGING="cargo test")
        self.assertIn("hanging\n", process.stdout)
        process.terminate()
        # The output ends only when every process has closed it.
        self.assertIn("total: 0 passed", process.communicate(timeout=120)[0])

    def test_output_ends_with_the_count(self):
        output = self.run_script(".ci/run sim sim-scripts")
        self.assertEqual(output.splitlines()[-1], "total: 4 passed, 0 failed, 2 skipped")

    def test_slice_without_a_test_fails(self):
        self.assertIn("the part sim ran no test", self.run_script(".ci/run sim", 1, EMPTY="sim::"))
        self.assertIn("ran no test", self.run_script(".ci/run faults", 1, EMPTY="faults::"))

    def test_slice_fails_with_any_of_its_commands(self):
        self.assertEqual(list_parts(self.run_script(".ci/run compile", 1, FAILING="fuzz"), "FAILED"), {"compile"})

    def test_unknown_part_is_refused_before_anything_runs(self):
        self.assertIn("there is no part 'simulator'", self.run_script(".ci/run slow simulator", 2))
        self.assertEqual(self.calls.read_text(), "")

    def test_release_check_repeats_only_the_parts_that_have_not_passed_at_this_commit(self):
        parts = {name for group in self.groups.values() for name in group}
        output = self.run_script(".ci/run release", 1, FAILING="@(macos|install package)")
        self.assertEqual(list_parts(output, "FAILED"), {"compile"})
        self.assertEqual(list_parts(output, "passed"), parts - {"compile", "package"})
        resumed = self.run_script(".ci/run release")
        self.assertEqual(list_parts(resumed, "passed"), {"compile", "package"})
        self.assertEqual(list_parts(self.run_script(".ci/run release"), "passed"), set())
        self.commit()
        whole = self.run_script(".ci/run release")
        self.assertEqual(list_parts(whole, "passed"), parts)
        self.assertEqual(resumed.splitlines()[-1], whole.splitlines()[-1])

    def test_release_check_records_the_given_parts(self):
        parts = {name for group in self.groups.values() for name in group}
        given = {"seeds-2", "slow"}
        self.assertIn("there is no part 'seeds'", self.run_script(".ci/run release seeds", 2))
        self.assertEqual(list_parts(self.run_script(".ci/run release seeds-2 slow"), "passed"), given)
        self.assertEqual(list_parts(self.run_script(".ci/run release"), "passed"), parts - given)

    def test_release_check_refuses_uncommitted_changes(self):
        (self.checkout / "new").touch()
        self.assertIn("commit or undo the changes", self.run_script(".ci/run release", 2))


def list_parts(output, result):
    """Returns the parts that have run and have this result."""
    return set(re.findall(rf"^(?!install)(\S+) +{result} +\d+ s$", output, re.M))
