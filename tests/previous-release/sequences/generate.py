"""Defines the events and variants, and generates sequences of them."""

import itertools
import random
from typing import NamedTuple

# `pair` has a second, healthy instance. `primary` has `failback = false` and a healthy standby.
SERVICES = ["plain", "pair", "fail-open", "primary"]
# `instance.py` defines the checks and their options.
CHECKS = ["quick", "slow", "daily", "ttl"]
OPTIONS = ["defaults", "thresholds", "status"]
# A service from a `file` needs a reload for each of the DEFINITION_EVENTS.
SOURCES = ["api", "file"]
VARIANTS = [it for it in itertools.product(SERVICES, CHECKS, OPTIONS) if it[1:] != ("ttl", "thresholds")]

# `move-early` registers a new port on which nothing listens until `start`. `fail` makes the process report an error.
PROCESS_STATES = {"start": "up", "stop": "stopped", "hang": "hanging", "fail": "erring", "move-early": "stopped"}
# A `repair` starts a failed process within a maintenance, which `lictor maint -disable` ends.
PROCESS_STATES["repair"] = "up"
MAINTENANCE_EVENTS = ["maint-on", "maint-off", "cluster-maint-on", "cluster-maint-off"]
MAINTENANCE_ENDS = ["maint-off", "cluster-maint-off", "repair"]
MOVES = ["move", "move-early"]
DEFINITION_EVENTS = [*MOVES, "add", "add-ttl", "change", "register"]
# The agent leaves the cluster during a `restart`, but not during a `crash`, after which it also starts again.
AGENT_EVENTS = ["reload", "restart", "crash", "leave"]
EVENTS = sorted({*PROCESS_STATES, *MAINTENANCE_EVENTS, *DEFINITION_EVENTS, *AGENT_EVENTS})
BASIC_EVENTS = [it for it in EVENTS if it not in ("fail", "move-early", "add-ttl", "crash")]
# An event has one step. The `wait` has several, so that it outlasts the graces of 30 s.
STEP_S, WAIT_STEPS = 7, 5

# Every run includes these common deploys.
DEPLOYS = """
    plain,slow,defaults,api:move,wait
    pair,slow,defaults,api:move,wait
    plain,daily,defaults,api:hang,move,wait
    plain,slow,defaults,api:stop,repair,wait
    plain,quick,defaults,api:move-early,start,wait
    plain,quick,defaults,api:move-early,wait
    pair,quick,defaults,api:maint-on,stop,maint-off,wait
    pair,daily,defaults,api:maint-on,stop,maint-off,start,wait
    plain,daily,defaults,api:hang,maint-on,maint-off,wait
    fail-open,quick,defaults,api:maint-on,fail,maint-off,wait
    plain,daily,thresholds,api:maint-on,stop,maint-off,start,wait
    plain,slow,thresholds,api:maint-on,stop,start,maint-off,wait
    primary,daily,defaults,api:cluster-maint-on,stop,cluster-maint-off,start,wait
    primary,daily,defaults,api:cluster-maint-on,stop,restart,wait
    primary,quick,defaults,api:maint-on,add-ttl,wait
    primary,quick,defaults,api:leave,wait
""".split()


class Sequence(NamedTuple):
    """A variant and its events. The last event may be `wait`."""

    service: str
    check: str
    option: str
    source: str
    events: tuple

    @classmethod
    def parse(cls, string):
        variant, events = (tuple(part.split(",")) for part in string.split(":"))
        is_known = variant[:-1] in VARIANTS and variant[-1] in SOURCES
        if not is_known or not is_possible(events[:-1] if events[-1] == "wait" else events):
            raise ValueError(string)
        return cls(*variant, events)

    def __str__(self):
        return f"{','.join(self[:-1])}:{','.join(self.events)}"

    def list_agent_events(self):
        """Returns the agent-wide events with their steps. Sequences can share an agent if these are equal."""
        events = ["reload" if self.source == "file" and it in DEFINITION_EVENTS else it for it in self.events]
        return tuple((step, event) for step, event in enumerate(events) if event in AGENT_EVENTS)

    def count_steps(self):
        return sum(WAIT_STEPS if event == "wait" else 1 for event in self.events)

    def list_facts(self, first_step=0):
        """Returns the words that describe the situation after the last event, without the events of earlier steps."""
        facts = {*self[:-1], *self.events[first_step:]} - {"wait"}
        facts.add("healthy" if find_process_state(self.events) == "up" else "unhealthy")
        if facts & {*MAINTENANCE_ENDS}:
            facts.add("after-maintenance")
        if is_in_any_maintenance(self.events):
            facts.add("in-maintenance")
        return facts


FACTS = [*SERVICES, *CHECKS, *OPTIONS, *SOURCES, *EVENTS, "healthy", "unhealthy", "in-maintenance", "after-maintenance"]


def generate_all(seed):
    """Returns all sequences of three basic events, and a sample of longer ones.

    The product with all variants is too large. Each sequence gets the variant whose words have so far been combined
    least often with its pairs of events, so sequences that share two events differ in their variants.
    """
    generator, uses, sequences = random.Random(seed), {}, []
    triples = list(filter(is_possible, itertools.product(BASIC_EVENTS, repeat=3)))
    # Few sequences of three events end a maintenance, although most deploys do, so those get two variants.
    triples += [events for events in triples if any(it.endswith("-off") for it in events)]
    generator.shuffle(triples)
    for events in triples + [draw_long_events(generator) for _ in range(100)]:
        pairs = list(itertools.combinations(events, 2))
        keys = {it: list(itertools.product(pairs, [it, *it])) for it in generator.sample(VARIANTS, len(VARIANTS))}
        variant = min(keys, key=lambda it, keys=keys: sum(uses.get(key, 0) for key in keys[it]))
        uses.update({key: uses.get(key, 0) + 1 for key in keys[variant]})
        source = "file" if len(events) == 3 and generator.random() < 0.2 else "api"
        sequences.append(Sequence(*variant, source, (*events, "wait")))
    return sorted({*sequences, *map(Sequence.parse, DEPLOYS)})


def generate_sample(seed, count):
    """Returns the common deploys and `count` more sequences. They use few patterns, since each needs its own agents."""
    generator, sequences = random.Random(seed), generate_all(seed)
    generator.shuffle(sequences)
    patterns = {(), *(it.list_agent_events() for it in sequences[: count // 7])}
    sample = [it for it in sequences if it.list_agent_events() in patterns][:count]
    return sorted({*sample, *map(Sequence.parse, DEPLOYS)})


def draw_long_events(generator):
    """Returns four or five events. Only the third may be agent-wide, so that these sequences need few more agents."""
    events = ()
    for step in range(generator.choice([4, 5])):
        choices = [it for it in EVENTS + MAINTENANCE_EVENTS + ["start"] if step == 2 or it not in AGENT_EVENTS]
        events += (generator.choice([it for it in choices if is_possible((*events, it))]),)
    return events


def is_possible(events):
    return all(event in EVENTS and is_possible_after(events[:step], event) for step, event in enumerate(events))


def is_possible_after(earlier, event):
    if "leave" in earlier and event in ("maint-on", "maint-off", "repair", *DEFINITION_EVENTS, *AGENT_EVENTS):
        return False
    if event == "repair" and is_in_any_maintenance(earlier):
        return False
    if event in MAINTENANCE_EVENTS:
        kind, _, switch = event.rpartition("-")
        return is_in_maintenance(earlier, kind) == (switch == "off")
    return PROCESS_STATES.get(event) != find_process_state(earlier)


def is_in_maintenance(events, kind):
    return events.count(f"{kind}-off") < events.count(f"{kind}-on")


def is_in_any_maintenance(events):
    return is_in_maintenance(events, "maint") or is_in_maintenance(events, "cluster-maint")


def find_process_state(events):
    return next((PROCESS_STATES[it] for it in reversed(events) if it in PROCESS_STATES), "up")
