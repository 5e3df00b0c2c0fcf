"""Generates background load at a fixed rate."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor


@contextlib.contextmanager
def at_rate(per_second: float, action: Callable[[int], object]) -> Iterator[list[object]]:
    """Calls `action` with 0, 1, 2 and so on while the block runs, and yields the list of its results.

    A slow call does not shift the schedule. An exception in `action` is raised at the end of the block.
    """
    results, stop, started = [], threading.Event(), time.monotonic()

    def repeat() -> None:
        while not stop.wait(started + len(results) / per_second - time.monotonic()):
            results.append(action(len(results)))

    with ThreadPoolExecutor(1) as pool:
        task = pool.submit(repeat)
        try:
            yield results
        finally:
            stop.set()
        task.result()
