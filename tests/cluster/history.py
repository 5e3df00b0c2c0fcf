#!/usr/bin/env python3
"""What clients of a cluster did and saw → what no correct cluster could have done.

    tests/cluster/history.py FILE

Each line of a history is an operation, in eight words; `-` stands for none:

    start end client server operation key argument result
    0.10  0.15 c1    s1     set       a   x        7           acknowledged, with ModifyIndex 7
    0.20  0.27 c1    s2     cas       a   y@7      8           only if ModifyIndex is still 7; else the result is `refused`
    0.30  0.31 c2    s1     get       a   -        y@8         `?consistent`; `lease` is the default read, `stale` is `?stale`
    0.30  5.30 c2    s1     set       a   z        unknown     it may have happened, at any time
    0.40  0.42 c3    s1     put       k   x        ok          a key that is written once, and deleted once at most
    0.50  0.52 c3    s1     delete    k   -        ok
    0.60  0.61 c3    s1     find      k   -        nothing     `?consistent`
    9.00  9.00 -     s1     start     -   -        -           the server was started again

Every value is written once, and every write has its place in one log: ModifyIndex. So that a history is linearizable if the
operations can be put in the order of the log without turning round two of which one ended before the other began. `key` of
`set`, `cas` and `get` is never deleted; the index of a key that was not written yet is 0.
"""

import bisect
import sys
from collections import defaultdict
from typing import NamedTuple


class Operation(NamedTuple):
    start: float
    end: float
    client: str
    server: str
    name: str
    key: str
    argument: str
    result: str

    def __str__(self):
        return f"{self.start:.4f} {self.end:.4f} {' '.join(self[2:])}"


def parse(text):
    lines = [line.split("#")[0].split() for line in text.splitlines()]
    return [Operation(float(words[0]), float(words[1]), *words[2:]) for words in lines if words]


def check(history):
    """All contradictions, each as a text that names the operations."""
    registers = [each for each in history if each.name in ("set", "cas", "get", "lease", "stale")]
    versions = Versions(registers)
    found = list(versions.contradictions)
    found += out_of_order(registers, versions)
    found += broken_chains(registers, versions)
    found += steps_back(history)
    found += lost_or_revived(history)
    return found


def seen(operation):
    """The value and the index that an operation is known to have written or read, if any."""
    if operation.result in ("unknown", "refused"):
        return None
    if operation.name in ("set", "cas"):
        return operation.argument.split("@")[0], int(operation.result)
    value, index = operation.result.split("@")
    return value, int(index)


class Versions:
    """What each key was, by index. A write whose answer got lost is here if somebody read its value."""

    def __init__(self, registers):
        self.contradictions = []
        self.writes = {each.argument.split("@")[0]: each for each in registers if each.name in ("set", "cas")}
        self.values = defaultdict(dict)
        indexes = {}
        for each in registers:
            if seen(each) is None or seen(each)[1] == 0:
                continue
            value, index = seen(each)
            write = self.writes.get(value)
            if write is None or write.key != each.key:
                self.contradictions.append(f"nobody wrote what was read: {each}")
            elif write.result == "refused":
                self.contradictions.append(f"a refused write took place: {write}; {each}")
            elif each.end < write.start:
                self.contradictions.append(f"read before it was written: {each}; {write}")
            elif indexes.setdefault(value, index) != index:
                self.contradictions.append(f"one write has two indexes, {indexes[value]} and {index}: {write}; {each}")
            elif self.values[each.key].setdefault(index, value) != value:
                self.contradictions.append(f"two writes have one index: {each}; {self.values[each.key][index]}")
        self.indexes = {key: sorted(values) for key, values in self.values.items()}

    def after(self, key, index):
        """The index at which a key was written next."""
        indexes = self.indexes.get(key, [])
        place = bisect.bisect_right(indexes, index)
        return indexes[place] if place < len(indexes) else float("inf")


def out_of_order(registers, versions):
    """Operations that began after another had ended, and stand before it in the log."""
    done = sorted((each for each in registers if seen(each)), key=lambda each: each.end)
    ends, latest = [each.end for each in done], []
    for each in done:
        latest.append(max(each, latest[-1], key=lambda one: seen(one)[1]) if latest else each)
    for each in registers:
        before = bisect.bisect_left(ends, each.start)
        if seen(each) is None or each.name == "stale" or before == 0:
            continue
        earlier, index = latest[before - 1], seen(each)[1]
        if each.name in ("set", "cas"):
            if index <= seen(earlier)[1]:
                yield f"a write got an older index than what was known: {earlier}; {each}"
        elif versions.after(each.key, index) <= seen(earlier)[1]:
            newer = versions.values[each.key][versions.after(each.key, index)]
            kind = "a lease read" if each.name == "lease" else "a consistent read"
            yield f"{kind} missed {newer}: {each}; known before: {earlier}; {versions.writes[newer]}"


def broken_chains(registers, versions):
    """Writes with a condition that was not met, and refusals although it was."""
    for each in registers:
        if each.name != "cas" or each.result == "unknown":
            continue
        expected = int(each.argument.split("@")[1])
        following = versions.after(each.key, expected)
        if each.result != "refused":
            if following != int(each.result):
                yield f"a write expected index {expected}, after which came {following}: {each}"
        elif following == float("inf"):
            # A write whose answer got lost may have been overwritten before anybody read it.
            others = [write for write in versions.writes.values() if write.key == each.key and write is not each
                      and write.result == "unknown" and write.start < each.end]
            if not others:
                yield f"a write was refused, though nobody else had written: {each}"


def steps_back(history):
    """Stale reads of one server that show less than earlier ones did."""
    newest = defaultdict(list)
    for each in sorted(history, key=lambda each: each.end):
        if each.name == "start":
            newest = defaultdict(list, {place: seen for place, seen in newest.items() if place[0] != each.server})
        if each.name != "stale":
            continue
        reads = newest[each.server, each.key]
        before = bisect.bisect_left(reads, each.start, key=lambda read: read.end)
        if before and seen(each)[1] < seen(reads[before - 1])[1]:
            yield f"a server went back: {reads[before - 1]}; {each}"
        # In the order of their ends, each the newest so far.
        reads.append(each if not reads or seen(reads[-1])[1] <= seen(each)[1] else reads[-1]._replace(end=each.end))


def lost_or_revived(history):
    """Keys that are missing though they were written, or there though they were deleted."""
    stories = defaultdict(list)
    for each in history:
        if each.name in ("put", "delete", "find"):
            stories[each.key].append(each)
    for story in stories.values():
        yield from contradictions_of_once(sorted(story, key=lambda each: each.end))


def contradictions_of_once(story):
    """A key is unwritten (0), then there (1), then deleted (2); it never goes back."""
    put = next((each for each in story if each.name == "put"), None)
    delete = next((each for each in story if each.name == "delete"), None)
    reached = []
    for each in story:
        before = bisect.bisect_left(reached, each.start, key=lambda step: step[0])
        state, witness = reached[before - 1][1:] if before else (0, None)
        if each.name == "find" and each.result == "nothing":
            may_be_deleted = delete is not None and delete.start < each.end
            if state == 1 and not may_be_deleted:
                yield f"an acknowledged write is missing: {witness}; {each}"
                continue
            state = 2 if state else 0
        elif each.name == "find":
            if put is None or put.argument != each.result:
                yield f"nobody wrote what was read: {each}"
            elif state == 2:
                yield f"a deleted key came back: {witness}; {each}"
                continue
            state = 1
        elif each.result == "ok":
            # A write that nobody has seen yet may still happen after the deletion.
            state = 1 if each.name == "put" else 2 if state else 0
        if not reached or reached[-1][1] < state:
            reached.append((each.end, state, each))
        else:
            reached.append((each.end, *reached[-1][1:]))


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with open(sys.argv[1]) as file:
        history = parse(file.read())
    found = check(history)
    print(*found, f"{len(history)} operations, {len(found)} contradictions", sep="\n")
    sys.exit(1 if found else 0)


if __name__ == "__main__":
    main()
