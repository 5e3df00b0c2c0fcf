"""Prints the rounds of a benchmark as a Markdown table."""

import statistics
from collections.abc import Iterable

# The results of one round, by row title.
Rows = dict[str, float]


def show(rounds: dict[str, list[Rows]], has_ratios: bool = True) -> None:
    """Prints a column of medians for each program, and the ratio of the first program to each other one.

    A ratio is the median of the ratios within each round, which cancels changes in the machine's speed.
    """
    first, *others = rounds
    peers = others if has_ratios else []
    lines = []
    for title in dict.fromkeys(title for rows in rounds[first] for title in rows):
        values = {name: [it[title] for it in rows if it.get(title) is not None] for name, rows in rounds.items()}
        ratios = [[a / b for a, b in zip(values[first], values[peer], strict=False) if b] for peer in peers]
        summarize = max if "worst" in title else statistics.median
        lines.append([title, *(format_number(summarize(it)) if it else "–" for it in values.values()),
                      *(f"{statistics.median(it):.2f}" if it else "–" for it in ratios)])
    print_table(["", *rounds, *(f"{first} ÷ {peer}" for peer in peers)], lines)


def print_table(header: list[str], lines: Iterable[list[str]]) -> None:
    first, *rest = (f"| {' | '.join(cells)} |".replace("|  |", "| |") for cells in [header, *lines])
    print(first, "|---" * len(header) + "|", *rest, sep="\n", flush=True)


def format_number(value: float) -> str:
    """Rounds to three significant digits, and to at most three decimal places."""
    return f"{float(f'{value:.3g}'):,.3f}".rstrip("0").rstrip(".")
