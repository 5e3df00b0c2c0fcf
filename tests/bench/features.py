#!/usr/bin/env python3
"""Measures the CPU time of the operations in feature_areas.py, at two sizes and beside Consul.

    tests/bench/run features

The table has the worst row of each area. All rows go to standard error.
"""

import argparse
import contextlib
import statistics
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass

from feature_areas import AREAS, Area
from feature_site import FeatureSite, Row
from report import format_number, print_table


@dataclass
class Result:
    row: Row
    small_ms: float
    large_ms: float
    # Consul's CPU time divided by lictor's, at the larger size.
    ratio: float | None

    def growth(self) -> float:
        """Returns the factor by which the cost exceeds what the tenfold size explains."""
        return self.large_ms / self.small_ms / (10 if self.row.is_bulk else 1)


def measure_ms(site: FeatureSite, row: Row, seconds: float) -> float:
    """Returns the CPU time per operation, without what the agents use while they are idle."""
    def run(duration: float, step: Row | None) -> tuple[float, float, int]:
        started, used, count = time.monotonic(), site.cpu_seconds(row), 0
        while step and (not count or time.monotonic() - started < duration):
            count += step.run()
        # Agents do part of the work after their response.
        time.sleep(0.1 if step else duration)
        return site.cpu_seconds(row) - used, time.monotonic() - started, count

    idle, idle_time, _ = run(seconds / 2, None) if row.subtracts_idle else (0, 1, 0)
    used, elapsed, count = run(seconds, row)
    return max(used - idle / idle_time * elapsed, used / 10) / max(count, 1) * 1e3


def measure_area(area: Area, options: argparse.Namespace) -> Iterator[Result]:
    size = max(int(area.size * options.scale), 100)
    programs = [(options.lictor, size // 10), (options.lictor, size)]
    programs += [(options.consul, size)] if options.consul and area.has_peer else []
    with contextlib.ExitStack() as stack:
        sites = [stack.enter_context(FeatureSite(binary, 10 * at, count, is_lictor=at < 2))
                 for at, (binary, count) in enumerate(programs)]
        rows = [{row.title: row for row in area.prepare(site)} for site in sites]
        for title, row in rows[0].items():
            turns = [(site, own[title]) for site, own in zip(sites, rows, strict=True) if title in own]
            rounds = [[measure_ms(*turn, options.seconds) for turn in turns] for _ in range(options.rounds)]
            small, large = (statistics.median(it[column] for it in rounds) for column in (0, 1))
            ratio = statistics.median(it[2] / it[1] for it in rounds) if len(turns) == 3 else None
            yield Result(row, small, large, ratio)


def summarize(name: str, results: list[Result]) -> list[str]:
    ratios = [(it.ratio, it.row.title) for it in results if it.ratio is not None]
    growth = max((it.growth(), it.row.title) for it in results)
    return [name, *(f"{it[0]:.1f} ({it[1]})" if it else "–" for it in (min(ratios, default=None), growth))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("areas", nargs="*", metavar="AREA", help=", ".join(AREAS))
    parser.add_argument("--lictor", metavar="PATH", required=True)
    parser.add_argument("--consul", metavar="PATH")
    parser.add_argument("--scale", type=float, default=1, help="multiplies all sizes")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=0.2, help="the time of one row in one round")
    options = parser.parse_args()
    lines = []
    for name in options.areas or AREAS:
        results = list(measure_area(AREAS[name], options))
        for it in results:
            ratio = f"; Consul needs {it.ratio:.1f} times as much" if it.ratio else ""
            costs = " and ".join(map(format_number, (it.small_ms, it.large_ms)))
            print(f"{name}, {it.row.title}: {costs} ms{ratio}", file=sys.stderr)
        lines.append(summarize(name, results))
    print_table(["area", "lowest Consul ÷ lictor", "highest growth"], lines)


if __name__ == "__main__":
    main()
