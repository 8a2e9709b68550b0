"""Replicas of topics for which Apache Kafka has tiered storage switched on."""

from system.cluster.admin import EARLIEST
from system.cluster.case_healing import SEGMENTS, VALUES, remove_segment, segments
from system.cluster.cases import NOTHING, case
from system.support import lib


def contents(folder):
    return {it.name: it.read_bytes() for it in folder.iterdir()}


@case(needs=NOTHING)
def a_replica_with_remote_records_neither_leads_nor_changes(outer):
    with outer.another("tiered", brokers=0, uringlogs=2) as cluster:
        node = cluster.start().node(1)
        configs = SEGMENTS | {"remote.storage.enable": "true", "min.insync.replicas": 1}
        topic = cluster.topic([[1, 2]], configs)
        for value in VALUES:
            cluster.admin.produce(topic, 0, [value])
        cluster.wait_until_equal(topic)
        node.stop()
        # Kafka's local retention leaves this: no first segment, and the log start at 0.
        remove_segment(segments(node, topic)[0])
        before = contents(node.folder(topic))
        for _ in range(2):
            node.start().wait_to_say("the offsets 0 to before 2 are in tiered storage")
            lib.wait_until(lambda: cluster.admin.is_unfenced(1), "the node to be unfenced")
            cluster.admin.wait_for(topic, lambda it: it.offline == [1], "an offline replica")
            assert cluster.admin.partitions(topic)[0].isr == [2]
            assert cluster.admin.offset(topic, 0, EARLIEST) == 0
            node.terminate()
            node.wait_for_end()
            assert contents(node.folder(topic)) == before
            assert f"{topic} 0 0\n" in (node.data / "log-start-offset-checkpoint").read_text()
