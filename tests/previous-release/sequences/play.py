"""Plays sequences on sites. A site has its own namespaces, with a server and a client agent of each binary.

One event loop drives both clusters in lockstep, so a busy machine delays their events and samples equally.
"""

import asyncio
import concurrent.futures
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from agent import Agent, wait_until
from generate import DEFINITION_EVENTS, DEPLOYS, MOVES, STEP_S, Sequence
from instance import Instance

STEP_TICKS = 14
TICK_S = STEP_S / STEP_TICKS
# The commands run late in a step, when most checks have reacted to its event.
COMMAND_TICK, TTL_UPDATE_TICKS = 11, (4, 8, 12)
# The events of a step are spread out, so that a request does not wait for those of other sequences.
EVENT_PAUSE_S = 0.025
CORES_MAX, RUNNABLE_PER_CORE_MAX = 1.7, 6
RUNNING_SITES_MIN, RUNNING_SITES_MAX = 3, 14


def play(binaries, sequences, skips_similar):
    """Returns a tuple of the sequence and the trace of each binary for each sequence, in any order.

    With `skips_similar`, a site runs the commands for only one of the instances that look the same in DNS and in the
    health API. It runs the gates only after a move, since they cannot violate their rule before. The commands would
    otherwise need most of the CPU time.
    """
    futures = []
    with concurrent.futures.ThreadPoolExecutor(RUNNING_SITES_MAX) as pool:
        for site in assign_sites(sequences, skips_similar):
            # Overloaded sites take longer, so starting more at a fixed rate would increase the overload.
            while RUNNING_SITES_MIN <= sum(not it.done() for it in futures) and is_overloaded():
                time.sleep(1)
            if any(it.done() and it.exception() for it in futures):
                break
            futures.append(pool.submit(run_site, binaries, site, skips_similar))
            time.sleep(max(estimate_cpu_s(site, skips_similar) / CORES_MAX - 2, 0.5))
    return [result for future in futures for result in future.result()]


def is_overloaded():
    """Averages the number of runnable threads over two seconds. The kernel's load average reacts too slowly."""
    counts = []
    for _ in range(20):
        time.sleep(0.1)
        counts.append(int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0]))
    return RUNNABLE_PER_CORE_MAX * os.cpu_count() < sum(counts) / len(counts)


def assign_sites(sequences, skips_similar=False):
    """Returns the sequences of each site, with the longest site first."""
    groups, size = {}, 45 if skips_similar else 14
    for sequence in sorted(sequences, key=Sequence.count_steps, reverse=True):
        groups.setdefault(sequence.list_agent_events(), []).append(sequence)
    sites = [group[start : start + size] for group in groups.values() for start in range(0, len(group), size)]
    return sorted(sites, key=lambda it: -it[0].count_steps())


def estimate_cpu_s(site, skips_similar=False):
    """The factors were measured with debug builds."""
    steps = [it.count_steps() for it in site]
    return 1.2 + 0.35 * max(steps) + 0.04 * sum(steps) + (0.3 if skips_similar else 1) * len(site)


def run_site(binaries, sequences, skips_similar):
    # The kernel kills all processes of the PID namespace when the site or this program exits.
    command = ["setpriv", "--pdeathsig", "KILL", "unshare", *(["--map-root-user"] if os.getuid() else [])]
    command += ["--net", "--pid", "--mount-proc", "--kill-child", sys.executable, "-B", __file__]
    for _ in range(2):
        with tempfile.TemporaryDirectory() as directory:
            arguments = json.dumps([directory, [*map(str, binaries)], [*map(str, sequences)], skips_similar])
            # Linux can share the CPU between sessions, and a build would then get as much as all sites together.
            result = subprocess.run(command, input=arguments, capture_output=True, text=True, start_new_session=True)
        if result.returncode == 0:
            return list(zip(sequences, *json.loads(result.stdout), strict=True))
        print(f"The site of {sequences[0]} has failed:\n{result.stderr[-3000:]}", file=sys.stderr)
    sys.exit("The comparison is incomplete, because a site has failed.")


class Cluster:
    def __init__(self, binary, network, directory, sequences):
        self.server = Agent(binary, f"{network}.1", directory, ["-node", "server", "-server", "-bootstrap"])
        self.client = Agent(binary, f"{network}.2", directory, ["-node", "client", "-retry-join", f"{network}.1"])
        self.instances = [Instance(it, number, self.server, self.client) for number, it in enumerate(sequences)]
        self.agent_events = dict(sequences[0].list_agent_events())
        self.active, self.tasks, self.gates, self.agent_call = self.instances, [], [], None

    async def start(self):
        await self.server.start()
        await self.client.start()

    async def register(self):
        await run_all(it.set_up() for it in self.instances)
        assert await self.client.apply("reload") == "200"

        async def is_passing():
            await run_all(it.update_ttl_checks() for it in self.instances)
            checks = await self.server.get("health/state/passing") or []
            return {it.name for it in self.instances} <= {it["ServiceName"] for it in checks}

        # The agent treats an instance as new for its first five seconds.
        for _ in range(3):
            await run_all([asyncio.sleep(1.8), *(it.update_ttl_checks() for it in self.instances)])
        await wait_until(is_passing)
        await run_all(it.add_peer_and_session() for it in self.instances)

    async def begin_step(self, step, skips_similar):
        self.active = [it for it in self.instances if step < it.sequence.count_steps()]
        events = {it: it.sequence.events[step] for it in self.active if step < len(it.sequence.events)}
        if step in self.agent_events:
            await run_all(it.apply(event) for it, event in events.items() if event in DEFINITION_EVENTS)
            self.agent_call = self.spawn(self.client.apply(self.agent_events[step]))
        for number, (instance, event) in enumerate(events.items()):
            instance.probes = 0
            instance.trace.append({"samples": [], "results": {}, "probes": 0, "violations": []})
            if step in self.agent_events:
                call = self.spawn(instance.record_call(self.agent_call, 0))
            else:
                call = self.spawn(instance.record_call(instance.apply(event), number * EVENT_PAUSE_S))
            has_moved = any(it in MOVES for it in instance.sequence.events[: step + 1])
            if event != "wait" and (has_moved or not skips_similar):
                self.gates.append(self.spawn(instance.record_gates(call)))

    async def sample(self, tick):
        # The wait has half as many samples, which also doubles its margins.
        if due := [it for it in self.active if tick % 2 == 0 or it.sequence.events[len(it.trace) - 1] != "wait"]:
            checks, sessions = await run_all(map(self.server.get, ["health/state/any", "session/list"]))
            assert checks is not None, f"the server of {self.server.binary} does not return the checks"
            await run_all(it.record_sample(checks, sessions) for it in due)
        if tick in TTL_UPDATE_TICKS:
            for instance in self.active:
                self.spawn(instance.update_ttl_checks())

    def spawn(self, coroutine):
        self.tasks.append(asyncio.create_task(coroutine))
        return self.tasks[-1]

    async def finish(self):
        """Cancels the pending requests, raises the errors of the others, and returns the traces."""
        for task in self.tasks:
            if not task.cancel():
                task.result()
        await asyncio.wait(self.tasks)
        for process in (self.server.process, self.client.process):
            if process.returncode is None:
                process.kill()
                await process.wait()
        return [it.trace for it in self.instances]


async def play_site(directory, binaries, names, skips_similar):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # A busy disk would delay the agents' writes.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", directory], check=True)
    sequences = [Sequence.parse(it) for it in names]
    clusters = [Cluster(binary, f"127.0.{number}", directory, sequences) for number, binary in enumerate(binaries, 1)]
    await run_all(it.start() for it in clusters)
    await run_all(it.register() for it in clusters)
    for step in range(max(map(Sequence.count_steps, sequences))):
        await run_all(it.begin_step(step, skips_similar) for it in clusters)
        start = time.monotonic()
        for tick in range(1, STEP_TICKS + 1):
            # Late samples keep a distance, so that a short state never looks like a long one.
            await asyncio.sleep(max(start + tick * TICK_S - time.monotonic(), TICK_S / 2))
            await run_all(it.sample(tick) for it in clusters)
            if tick == COMMAND_TICK:
                commands = asyncio.create_task(run_commands(clusters, step, skips_similar))
        await run_all([commands, *(it.agent_call for it in clusters if it.agent_call)])
        # A late gate would end the maintenance of the next step.
        await run_all(gate for it in clusters for gate in it.gates)
    return await run_all(it.finish() for it in clusters)


async def run_commands(clusters, step, skips_similar):
    """Commands are expensive, so they run only after the last event and at the end of the wait."""
    seen = set()
    for pair in zip(*(it.active for it in clusters), strict=True):
        sequence = pair[0].sequence
        if step + 1 == sequence.count_steps() or sequence.events[step + 1 :] == ("wait",):
            appearance = tuple(it.describe_appearance() for it in pair)
            if not skips_similar or appearance not in seen or str(sequence) in DEPLOYS:
                seen.add(appearance)
                await run_all(it.record_commands() for it in pair)


def run_all(awaitables):
    return asyncio.gather(*awaitables)


if __name__ == "__main__":
    assert os.getpid() == 1, "a site needs its own namespaces"
    print(json.dumps(asyncio.run(asyncio.wait_for(play_site(*json.load(sys.stdin)), 300))))
