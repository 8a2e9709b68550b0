"""A share group is monitored although its three roles lie on three brokers."""

from system.cluster.cases import LEADING, MIXED, case
from system.cluster.observing import described, metrics, serve_http, status
from system.cluster.queues import PATIENT, Queue
from system.support import lib


def watch_slow_record(cluster, *places):
    """Broker 3 has to name the record."""
    node = cluster.node(3)
    queue = Queue(cluster, settings=PATIENT | {"share.partition.max.record.locks": 100})
    queue.place(*places).join().fill(300)
    session = queue.session()
    first, *others = session.take(100)
    session.settle(others)

    def is_named():
        return f"Offset 0 holds up {queue.topic}-0." in " ".join(status(node)["problems"])

    lib.wait_until(is_named, "the slow record", pause=0.5)
    lag = f'uringlog_group_lag_records{{group="{queue.group}"}}'
    series, value = (lag, 201) if places[0] == 3 else ("uringlog_share_partitions_held_up", 1)
    lib.wait_until(lambda: metrics(node).get(series) == value, series, pause=0.5)
    assert metrics(node)['uringlog_cluster_unserved_groups{kind="share"}'] == 0
    assert "Share groups" not in " ".join(described(cluster, node)["problems"])
    session.settle([first])
    session.settle(session.take(1))
    lib.wait_until(lambda: not is_named(), "the end of the problem", pause=0.5)
    session.close().ok()
    queue.leave()
    queue.delete()


def watch_as_coordinator_and_as_leader(cluster):
    serve_http(cluster.node(3))
    watch_slow_record(cluster, 3, 2, 1)
    watch_slow_record(cluster, 1, 2, 3)


@case(needs=LEADING)
def a_slow_record_is_named_among_uringlog_brokers(cluster):
    watch_as_coordinator_and_as_leader(cluster)


@case(needs=MIXED)
def a_slow_record_is_named_among_apache_brokers(cluster):
    watch_as_coordinator_and_as_leader(cluster)
