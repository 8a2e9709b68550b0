"""The metadata log: failovers of the controllers, snapshots, and other versions of Kafka."""

import json
import shutil

from system.cluster import replicas
from system.cluster.admin import BROKER, checked
from system.cluster.cases import NOTHING, case
from system.cluster.readers import values_at
from system.support import lib

METADATA = "__cluster_metadata"
# The controllers look for segments to delete once a minute.
FORGETFUL = (
    "metadata.log.segment.ms=1000",
    "metadata.log.max.record.bytes.between.snapshots=1024",
    "metadata.max.retention.bytes=1",
)


def view(cluster, node):
    admin = cluster.admin.through(node.address)
    topics = admin.ask("Metadata", 12, Topics=None).Topics
    partitions = {
        (topic.Name, topic.TopicId, it.PartitionIndex): it
        for topic in topics
        for it in topic.Partitions
    }
    return admin.brokers(), partitions


def wait_for_the_same_view(cluster, node):
    apache = cluster.brokers[0]
    lib.wait_until(lambda: view(cluster, node) == view(cluster, apache), "equal metadata")


def image_of(cluster, node):
    """Without its offset, which the controller raises twice a second."""
    return json.loads(cluster.command("cluster", "image", node.data, "--json")) | {"end_offset": 0}


def wait_for_the_same_image(cluster, node):
    controller = cluster.node(cluster.admin.quorum().LeaderId)
    lib.wait_until(
        lambda: image_of(cluster, node) == image_of(cluster, controller), "equal images", pause=0.5
    )


def check_following(cluster, node):
    """Creates the topic through the node."""
    topic = lib.topic_name("topic")
    cluster.admin.through(node.address).create_topic(topic, [[1, node.id]])
    end = cluster.admin.produce(topic, 0, [b"value"]) + 1
    cluster.admin.wait_for_isr(topic)
    cluster.wait_until_equal(topic, node)
    assert values_at(node, topic, end)[-1] == b"value"
    wait_for_the_same_view(cluster, node)
    return topic


@case(quick=True)
def its_metadata_log_equals_the_controllers(cluster):
    node = cluster.join()
    topic = check_following(cluster, node)
    cluster.topics.append(topic)
    image = image_of(cluster, cluster.controllers[0])
    (shown,) = next(it["partitions"] for it in image["topics"] if it["name"] == topic)
    told = cluster.admin.partitions(topic)[0]
    assert [shown[it] for it in ("leader", "leader_epoch", "replicas", "isr")] == list(told[:4])
    observers = cluster.admin.through(node.address).quorum().Observers
    assert node.id in [it.ReplicaId for it in observers]
    assert node.stop() == 0
    ours = replicas.batches(node.folder(METADATA))
    theirs = replicas.batches(cluster.controllers[0].folder(METADATA))
    theirs = [it for it in theirs if ours[0].base <= it.base <= ours[-1].base]
    assert replicas.difference(ours, theirs) is None


@case(needs=NOTHING)
def it_follows_through_two_failovers_and_a_deleted_log(cluster):
    with cluster.another("three", controllers=3, brokers=1, controller_settings=FORGETFUL) as three:
        node = three.start().join()
        doomed = check_following(three, node)
        for _ in range(2):
            three.node(three.admin.quorum().LeaderId).kill()
            check_following(three, node)
            three.restore()
        miss_a_part_of_the_log(three, node, doomed)
        check_following(three, node)
        wait_for_the_same_image(three, node)
        lib.wait_until(lambda: not node.folder(doomed).exists(), "the deleted replica to go")
        assert node.stop() == 0
        shutil.rmtree(node.folder(METADATA))
        check_following(three, node.start())


def miss_a_part_of_the_log(cluster, node, doomed):
    """The node's image is replaced by a snapshot, which lacks a topic."""
    node.pause()
    cluster.admin.delete_topic(doomed)
    missed = cluster.admin.quorum().HighWatermark

    def is_deleted():
        cluster.admin.delete_topic(cluster.topic([[1]] * 10))
        segments = [min(it.folder(METADATA).glob("*.log")) for it in cluster.controllers]
        return all(int(it.stem) > missed for it in segments)

    lib.wait_until(is_deleted, "the controllers to delete their log", seconds=300, pause=5)
    node.resume()


def shows_a_cordon(admin):
    return admin.ask("DescribeLogDirs", 5).Results[0].IsCordoned


@case(needs=NOTHING)
def it_joins_a_cluster_of_kafka_4_4(cluster):
    with cluster.another("new", brokers=1, environment={"KAFKA_VERSION": "4.4.0"}) as new:
        node = new.start().join()
        topic = check_following(new, node)
        own = new.admin.through(node.address)
        for value, is_cordoned in (("*", True), (None, False)):
            own.configure(BROKER, node.id, {"cordoned.log.dirs": value})
            lib.wait_until(lambda it=is_cordoned: shows_a_cordon(own) == it, "the cordon to change")
        own.move(topic, [[1]])
        own.move(topic, [[1, node.id]])
        assert node.stop() == 0


@case(needs=NOTHING)
def it_follows_an_upgrade_from_its_oldest_metadata_version(cluster):
    formatted = {"KAFKA_FORMAT": "--release-version 3.9"}
    with cluster.another("old", brokers=1, environment=formatted) as old:
        node = old.start().join()
        check_following(old, node)
        update = {"Feature": "metadata.version", "MaxVersionLevel": 30}
        checked(old.admin.through(node.address).ask("UpdateFeatures", 2, FeatureUpdates=[update]))
        check_following(old, node)


@case(needs=NOTHING)
def an_older_metadata_version_is_refused(cluster):
    formatted = {"KAFKA_FORMAT": "--release-version 3.8"}
    with cluster.another("older", brokers=0, environment=formatted) as older:
        node = older.start().uringlog()
        node.data.mkdir(parents=True)
        before = replicas.tree_hash(node.data)
        assert "metadata.version" in node.refusal()
        assert replicas.tree_hash(node.data) == before
