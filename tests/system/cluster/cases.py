"""The list of cases. Every `case_*.py` beside this file adds to it:

    @case(quick=True)
    def a_new_replica_equals_its_leader(cluster):
        node = cluster.join()
        topic = cluster.topic([[1, 2, node.id]])
        cluster.admin.produce(topic, 0, [b"one", b"two"])
        cluster.wait_until_equal(topic, node)

A case fails by any exception. It gets a running `Cluster` of one controller and the brokers that it
`needs`. Afterwards the nodes that it has added are killed and unregistered, and its topics deleted.
The others run again as they did before, and the internal topics are back where they were.
"""

import importlib
from collections import namedtuple
from pathlib import Path

Case = namedtuple("Case", "name run is_quick needs")
# The Apache brokers 1 and 2, which the case leaves running.
RUNNING = "running"
# The same, but the case may stop or pause them and the controller. So may the next two kinds.
OWN = "own"
# The Apache brokers 1 and 2, and uringlog as broker 3.
MIXED = "mixed"
# uringlog as the brokers 1, 2 and 3.
LEADING = "leading"
# No nodes: the case starts a cluster of its own (`cluster.another`), or has no use for one.
NOTHING = "nothing"
NEEDS = (RUNNING, OWN, MIXED, LEADING, NOTHING)
CASES = []


def case(quick=False, needs=RUNNING):
    """`quick` puts a case into CI, where all of them together have four minutes."""

    def add(function):
        name = f"{function.__module__.partition('.case_')[2]}::{function.__name__}"
        CASES.append(Case(name, function, quick, needs))
        return function

    return add


def load():
    for file in sorted(Path(__file__).parent.glob("case_*.py")):
        importlib.import_module(f".{file.stem}", __package__)
    return CASES
