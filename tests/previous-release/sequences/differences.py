"""Finds the differences between two traces, and groups differences by kind."""

import collections
from fractions import Fraction
from math import ceil
from typing import NamedTuple

from generate import FACTS, STEP_S, WAIT_STEPS, Sequence

# A sample differs if the other trace does not have its value within this many ticks.
MARGIN_TICKS = 3
DIFFERENT_SAMPLES_MIN = 3
CALL_MARGIN_S = 1.5
# These facts separate the kinds of one change.
CAUSES = {"primary", "fail-open", "after-maintenance", "move", "move-early", "add", "add-ttl", "change", "register"}
CAUSES |= {"restart", "crash", "leave"}


class Difference(NamedTuple):
    # A string of the form `OBSERVATION OLD -> NEW`.
    change: str
    # The sequence up to the event after which the change was observed.
    sequence: Sequence
    # The change lasted at least until this step.
    step: int

    def list_recent_facts(self, duration_s):
        """Omits the events that had occurred at least `duration_s` before the step began."""
        return self.sequence.list_facts(max(self.step - (duration_s - 1) // STEP_S, 0))

    def describe_example(self):
        return f"{self.sequence} after {self.step * STEP_S} s"


def compare_traces(sequence, old, new):
    """Returns the set of differences.

    For each event, a trace has the `samples` of all ticks, the `results` that are observed once, the number of
    `probes`, and the duration `call_s` of the event's request.
    """
    differences = set()
    for step, event in enumerate(sequence.events):
        length = WAIT_STEPS if event == "wait" else 1
        ends = compare_samples(old, new, step)
        changes = [(it, step + later) for it, end in ends for later in range(ceil(end * length))]
        changes += [(it, step) for it in compare_amounts(old[step], new[step], sequence.check)]
        before, after, prefix = old[step]["results"], new[step]["results"], ""
        if event == "wait":
            before, after, prefix = before | old[step]["samples"][-1], after | new[step]["samples"][-1], "final-"
        changes += [((prefix + key, before[key], after[key]), step + length - 1) for key in before if key in after]
        shortened = sequence._replace(events=sequence.events[: step + 1])
        differences |= {Difference(f"{key} {a} -> {b}", shortened, at) for (key, a, b), at in changes if a != b}
    return differences


def drop_continuations(differences):
    """Omits the differences that were already present in the previous step of their sequence."""

    def locate(difference, step):
        return difference.change, difference.sequence._replace(events=difference.sequence.events[: step + 1]), step

    present = {locate(it, it.step) for it in differences}
    return [it for it in differences if locate(it, it.step - 1) not in present]


def compare_samples(old_trace, new_trace, step):
    """Returns each change with the fraction of the event's samples after which it ended."""
    # Later steps are ignored, so that a shortened sequence gives the same result.
    old, new = ([sample for it in trace[: step + 1] for sample in it["samples"]] for trace in (old_trace, new_trace))
    count, ends = len(old_trace[step]["samples"]), collections.defaultdict(list)
    for number, tick in enumerate(range(len(old) - count, len(old)), 1):
        window = slice(max(tick - MARGIN_TICKS, 0), tick + MARGIN_TICKS + 1)
        for key, before in old[tick].items():
            after = new[tick][key]
            if all(it[key] != before for it in new[window]) or all(it[key] != after for it in old[window]):
                ends[key, before, after].append(Fraction(number, count))
    return [(change, it[-1]) for change, it in ends.items() if DIFFERENT_SAMPLES_MIN <= len(it)]


def compare_amounts(old, new, check):
    if CALL_MARGIN_S < abs(old["call_s"] - new["call_s"]):
        yield "call-time", classify_duration(old["call_s"]), classify_duration(new["call_s"])
    fewer, more = sorted([old["probes"], new["probes"]])
    if (check == "daily" and fewer == 0 < more) or fewer * 1.5 + 2 < more:
        words = {fewer: "fewer" if fewer else "none", more: "more"}
        yield "probes", words[old["probes"]], words[new["probes"]]


def classify_duration(seconds):
    return "under-2s" if seconds < 2 else "2s-to-5s" if seconds < 5 else "over-5s"


def group_by_kind(differences):
    """Returns one list for each kind, with its shortest example first.

    A difference belongs to the first kind that has the same change, and whose causes it includes. For example, a change
    after `move,add` counts toward the same change after `move`.
    """
    kinds = collections.defaultdict(dict)
    for difference in sorted(differences, key=lambda it: (len(it.sequence.list_facts() & CAUSES), it)):
        causes, known = frozenset(difference.sequence.list_facts() & CAUSES), kinds[difference.change]
        known.setdefault(next((it for it in known if it and it <= causes), causes), []).append(difference)
    groups = [group for change in sorted(kinds) for group in kinds[change].values()]
    return [sorted(group, key=lambda it: len(it.sequence.events)) for group in groups]


def describe_kind(group):
    """Returns the change and the facts that all differences share, in the syntax of `accepted.txt`."""
    shared = set.intersection(*(it.sequence.list_facts() for it in group))
    return " ".join([group[0].change, "if", *(it for it in FACTS if it in shared)])
