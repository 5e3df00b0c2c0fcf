"""The harness for Python tests: agents on loopback, waiting, DNS queries and network namespaces.

A test imports this package instead of the older modules that implement it:

    sys.path.append(str(Path(__file__).resolve().parents[N]))  # the directory `tests`
    from support import Place, until

Place           a test case whose processes and files end with it; see `cluster`, `server`, `sh` and `write`
Agent           one process of lictor or Consul; see `get`, `put`, `run` and `dig`
until, found    wait for a condition or a value, for at most PATIENCE seconds
meanwhile       samples a function while a block runs
at_rate         calls a function at a fixed rate while a block runs
dig, short      the output of dig, whole or as sorted lines
manual          a code block of the manual
isolation       network namespaces whose links can be cut
"""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "compat/operating"))

# `place` adds the directories of the other modules to the path.
from place import Place, dig, manual, short
import isolation
import machines
from machines import (ACL, CONSUL, LICTOR, MASTER, PATIENCE, ROOT, SERVER, Agent, Site, address, found, leader_of,
                      meanwhile, until)
from servers import NotReady, free_ports, wait_until

from .pacing import at_rate

__all__ = [
    "ACL", "CONSUL", "LICTOR", "MASTER", "PATIENCE", "ROOT", "SERVER", "Agent", "NotReady", "Place", "Site", "address",
    "at_rate", "dig", "found", "free_ports", "isolation", "leader_of", "machines", "manual", "meanwhile", "short",
    "until", "wait_until",
]
