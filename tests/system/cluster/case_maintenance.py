"""The procedures of docs/cluster-operations.md that change Apache's nodes, and large changes."""

import shutil

from system.cluster.admin import checked
from system.cluster.cases import LEADING, NOTHING, case
from system.cluster.steady import SteadyLoad
from system.support import lib

SPREAD = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
METADATA_VERSION_OF_4_4 = 33
MANY = 3000


@case(needs=NOTHING)
def apache_nodes_are_upgraded_in_turn_under_load(cluster):
    with cluster.another("upgraded", brokers=1, uringlogs=2) as mixed:
        topic = mixed.start().topic(SPREAD)
        with SteadyLoad(mixed, topic) as load:
            for node in (mixed.controllers[0], mixed.brokers[0]):
                assert node.stop() == node.STOPPED
                node.environment = {"KAFKA_VERSION": "4.4.0"}
                assert "Kafka version: 4.4.0" in node.start().said()
                mixed.admin.wait_for_isr(topic)
                load.wait_for_progress()
            update = {"Feature": "metadata.version", "MaxVersionLevel": METADATA_VERSION_OF_4_4}
            view = mixed.admin.through(mixed.brokers[1].address)
            checked(view.ask("UpdateFeatures", 2, FeatureUpdates=[update]))
            assert mixed.brokers[1].stop() == 0
            mixed.restore()
            mixed.admin.move(topic, SPREAD[1:] + SPREAD[:1])
            mixed.admin.elect(topic)
            load.wait_for_progress()


@case(needs=NOTHING)
def a_controller_with_a_new_disk_becomes_a_voter_again(cluster):
    with cluster.another("voters", controllers=3, brokers=0, uringlogs=3) as own:
        admin, topic = own.admin, own.start().topic(SPREAD)

        def voters():
            return {it.ReplicaId: it.ReplicaDirectoryId for it in admin.quorum().CurrentVoters}

        def tool(*arguments):
            own.script("metadata-quorum", "--bootstrap-server", own.bootstrap, *arguments)

        lost, before = own.node(admin.quorum().LeaderId), voters()
        properties = lost.work / "server.properties"
        lines = (lost.data / "meta.properties").read_text().splitlines()
        identity = dict(it.split("=", 1) for it in lines if "=" in it)
        with SteadyLoad(own, topic) as load:
            lost.kill()
            shutil.rmtree(lost.data)
            given = f"--cluster-id={identity['cluster.id']}", "--no-initial-controllers"
            own.script("storage", "format", "--config", properties, *given)
            lost.start()
            old = f"--controller-directory-id={identity['directory.id']}"
            tool("remove-controller", "--controller-id", lost.id, old)
            tool("--command-config", properties, "add-controller")
            lib.wait_until(lambda: voters().get(lost.id) not in (None, before[lost.id]), "a voter")
            # Now no quorum is left without the new voter, and an election needs one.
            next(it for it in own.controllers if it is not lost).kill()
            own.brokers[0].kill()
            load.wait_for_progress()
            own.brokers[0].start()


@case(needs=LEADING)
def thousands_of_partitions_come_fail_over_and_go_under_load(cluster):
    admin, node = cluster.admin, cluster.brokers[2]
    with SteadyLoad(cluster, cluster.topic(SPREAD)) as load:
        topic = cluster.topic(SPREAD * (MANY // 3))
        for index in (0, MANY // 2, MANY - 1):
            admin.produce(topic, index, [b"before"])
        node.kill()
        load.wait_for_progress()
        assert admin.produce(topic, MANY - 1, [b"after"]) >= 1
        node.start()
        admin.wait_for_isr(topic)
        admin.delete_topic(cluster.topics.pop())
        for it in cluster.brokers:
            lib.wait_until(lambda it=it: not it.folder(topic, MANY - 1).exists(), "the deletion")
        load.wait_for_progress()
