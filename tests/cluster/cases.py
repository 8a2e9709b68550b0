"""The list of cases. Every `case_*.py` beside this file adds to it:

    @case(quick=True)
    def a_new_replica_equals_its_leader(cluster):
        node = cluster.join()
        topic = cluster.topic([[1, 2, node.id]])
        cluster.admin.produce(topic, 0, [b"one", b"two"])
        cluster.wait_until_equal(topic, node)

A case fails by any exception. It gets a running `Cluster` of one controller and the brokers 1 and
2. Afterwards its nodes are killed and unregistered, its topics deleted, and Apache nodes that it
has stopped are started again.
"""

import importlib
from collections import namedtuple
from pathlib import Path

Case = namedtuple("Case", "name run is_quick needs")
# What a case needs: Apache nodes that it leaves running, Apache nodes that it stops or pauses, or
# none, because it starts a cluster of its own (`cluster.another`) or has no use for one.
RUNNING, OWN, NOTHING = "running", "own", "nothing"
CASES = []


def case(quick=False, needs=RUNNING):
    """`quick` puts a case into CI, where all of them together have four minutes."""

    def add(function):
        name = f"{function.__module__.removeprefix('case_')}::{function.__name__}"
        CASES.append(Case(name, function, quick, needs))
        return function

    return add


def load():
    for file in sorted(Path(__file__).parent.glob("case_*.py")):
        importlib.import_module(file.stem)
    return CASES
