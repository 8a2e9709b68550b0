"""Tiered topics whose replicas are on uringlog brokers with one bucket."""

import functools
import random
import shutil
import time

from system.bucket import proxy, tiered
from system.cluster import replicas, tiering
from system.cluster.admin import EARLIEST, TOPIC, fetch
from system.cluster.case_founding import make_standalone
from system.cluster.case_healing import full_disk, remove_segment, start_on_small_disk
from system.cluster.cases import LEADING, RUNNING, case
from system.cluster.cluster import URINGLOG_SETTINGS
from system.cluster.coordination import Transactor
from system.cluster.readers import Reader, values_at
from system.cluster.writers import Writer
from system.support import lib
from system.support.fetching import KAFKA_STORAGE_ERROR
from system.support.skips import Skipped


class Scene:
    """Two added brokers with a bucket, and a topic whose segments have four records each."""

    def __init__(self, cluster, bucket):
        self.cluster, self.bucket, self.topic = cluster, bucket, None
        self.nodes = self.join(2)
        self.admin = cluster.admin

    def join(self, count, **flags):
        nodes = [self.bucket.serve(self.cluster.uringlog(*URINGLOG_SETTINGS)) for _ in range(count)]
        for node in nodes:
            node.flags |= {"log-level": "info", **flags}
            node.launch()
        for node in nodes:
            node.wait_until_ready()
            lib.wait_until(lambda it=node: self.cluster.admin.is_unfenced(it.id), "a new broker")
        return nodes

    def create(self, *nodes, configs=None):
        self.topic = lib.topic_name("topic")
        self.cluster.topics.append(self.topic)
        admin = self.admin.through(nodes[0].address)
        admin.create_topic(self.topic, [[it.id for it in nodes]], tiered.TIERED | (configs or {}))
        return self.topic

    def configure(self, configs):
        self.admin.through(self.nodes[0].address).configure(TOPIC, self.topic, configs)

    def fill(self, start, end):
        values = list(map(tiered.value, range(start, end)))
        for value in values:
            self.admin.produce(self.topic, 0, [value])
        return values

    def assign(self, *nodes):
        self.admin.reassign(self.topic, [[it.id for it in nodes]])

    def lead(self, *nodes):
        self.admin.move(self.topic, [[it.id for it in nodes]])
        self.admin.elect(self.topic)
        self.admin.wait_for(self.topic, lambda it: it.leader == nodes[0].id, "the election")

    def bases(self, node):
        return tiering.bases(node, self.topic)

    def wait_until_evicted(self, end, *nodes):
        for node in nodes:
            what = f"{node} to evict the offsets before {end}"
            lib.wait_until(lambda it=node: self.bases(it)[:1] >= [end], what)

    def keys(self, base):
        found = self.bucket.store.objects(f"cluster/{self.topic}")
        return [it for it in found if tiered.base_of(it) == base]

    def require(self, values, *nodes):
        self.admin.wait_for_isr(self.topic)
        for node in nodes:
            assert values_at(node, self.topic, len(values)) == values, f"at {node}"


def command(node, *words):
    done = lib.run([*node.wrapper, node.binary, *words, node.data])
    assert done.returncode == 0, (done.stdout, done.stderr)


def tiered_case(quick=False, needs=LEADING):
    def add(function):
        @case(quick, needs)
        @functools.wraps(function)
        def run(cluster):
            if not shutil.which("minio"):
                raise Skipped(tiering.NO_MINIO)
            with tiering.Bucket(cluster.work) as bucket:
                scene = Scene(cluster, bucket)
                function(scene, *scene.nodes)

    return add


@tiered_case(quick=True)
def a_new_replica_copies_only_the_local_part_and_leads_with_the_producers(scene, old, new):
    admin, topic = scene.admin, scene.create(old)
    writer = Writer(admin, topic, lambda _: admin.address(admin.partitions(topic)[0].leader))
    writer.become_idempotent()
    writer.write(0, [b"once"])
    transactor = Transactor(scene.cluster)
    transactor.write(topic, 0, b"aborted")
    values = [b"once", *scene.fill(2, 15)]
    transactor.end(commits=False)
    transactor.wait_until_complete()
    scene.wait_until_evicted(14, old)
    scene.lead(new, old)
    assert scene.bases(new) == [14]
    assert not scene.bucket.requests()["GET log"]
    assert admin.offset(topic, 0, EARLIEST) == 0
    writer.sequences.clear()
    assert writer.write(0, [b"once"]) == 0
    values += scene.fill(16, 24)
    scene.wait_until_evicted(23, new, old)
    for node in (new, old):
        assert values_at(node, topic, 24, is_committed=True) == values
        log = tiering.served_batches(node, topic, 0, 24)
        assert not replicas.epoch_faults(log, replicas.epoch_entries(node.folder(topic)))
    assert scene.bucket.requests()["PUT log"] == 5
    scene.assign(new, old, scene.cluster.node(1))
    new.wait_to_say("cannot join the ISR")


@tiered_case()
def a_follower_comes_back_after_a_lag_and_after_each_loss_of_its_files(scene, leader, follower):
    folder = follower.folder(scene.create(leader, follower))
    catalog, values = folder / tiered.CATALOG, scene.fill(0, 9)
    harms = [lambda: None, catalog.unlink, lambda: catalog.write_bytes(catalog.read_bytes()[:-1])]
    harms += [lambda: next(folder.glob("*.log")).unlink(), lambda: shutil.rmtree(follower.data)]
    for harm in harms:
        scene.wait_until_evicted(len(values) - 1, follower)
        follower.stop()
        harm()
        values += scene.fill(len(values), len(values) + 8)
        scene.wait_until_evicted(len(values) - 1, leader)
        follower.start().wait_to_say(tiering.RESTARTED)
        scene.require(values, follower)
    follower.kill()
    follower.start()
    scene.lead(follower, leader)
    scene.require(values, follower)
    assert tiering.RESTARTED not in follower.said()


@tiered_case()
def a_store_that_hangs_or_refuses_delays_only_the_restart(scene, leader, follower):
    topic, values = scene.create(leader), scene.fill(0, 13)
    scene.wait_until_evicted(12, leader)
    scene.admin.delete_records(topic, 0, 5)
    own = scene.bucket.proxies[follower]
    own.rule = hold = proxy.Hold("GET rsm-manifest")
    scene.assign(leader, follower)
    assert hold.reached.wait(lib.DEADLINE_S)
    scene.admin.produce(scene.cluster.topic([[leader.id, follower.id]]), 0, [b"replicated"])
    own.rule = proxy.error(403, "AccessDenied")
    hold.released.set()
    follower.wait_to_say("cannot continue after the records in the bucket")
    own.rule = proxy.forward
    scene.lead(follower)
    reader = Reader(topic, 0)
    reader.offset = scene.admin.offset(topic, 0, EARLIEST)
    assert [value for _, value in reader.read_to(follower, 13)] == values[5:]


@tiered_case()
def a_new_leader_uploads_only_what_its_predecessor_has_not_completed(scene, old, new):
    proxies = scene.bucket.proxies
    proxies[new].rule = proxy.only(["LIST"], proxy.error(403, "AccessDenied"))
    scene.create(old, new)
    values = scene.fill(0, 9)
    scene.wait_until_evicted(8, old)
    proxies[old].rule = hold = proxy.Hold("PUT indexes")
    values += scene.fill(9, 13)
    assert hold.reached.wait(lib.DEADLINE_S)
    scene.lead(new, old)
    assert scene.bases(new) == [0, 4, 8, 12]
    proxies[new].rule = proxy.forward
    scene.wait_until_evicted(12, new)
    assert proxies[new].kinds["PUT log"] == 1
    hold.released.set()
    scene.wait_until_evicted(12, old)
    scene.require(values, old, new)


@tiered_case()
def no_replica_serves_the_uploads_that_an_unclean_election_has_lost(scene, first, second):
    topic, values = scene.create(first, second), scene.fill(0, 6)
    second.stop()
    scene.fill(6, 21)
    scene.wait_until_evicted(20, first)
    first.stop()
    second.start()
    scene.admin.elect(topic, is_unclean=True)
    values += scene.fill(106, 117)
    scene.wait_until_evicted(16, second)
    first.start().wait_to_say("those before offset 20 are only in the bucket")
    scene.require(values, first, second)
    scene.lead(first, second)
    values += scene.fill(117, 125)
    scene.wait_until_evicted(24, first, second)
    scene.require(values, first, second)


@tiered_case()
def other_records_with_the_same_offsets_and_epochs_are_not_adopted(scene, leader, former):
    topic, store = scene.create(leader, former), scene.bucket.store
    values = scene.fill(0, 2)
    former.stop()
    # Both steps begin leader epoch 1.
    scene.lead(leader)
    command(former, "cluster", "leave", "--accept-loss")
    former.flags["remote"] += "-former"
    alone = scene.admin.through(make_standalone(former).start().address)
    for number in range(102, 109):
        alone.produce(topic, 0, [tiered.value(number)])
    scene.wait_until_evicted(8, former)
    for key in store.objects(f"cluster-former/{topic}"):
        store.put(key.replace("-former", ""), store.get(key))
    values += scene.fill(2, 9)
    scene.wait_until_evicted(8, leader)
    for node in (leader, former):
        assert replicas.epoch_entries(node.folder(topic)) == [(0, 0), (1, 2)]
    [new] = scene.join(1)
    scene.lead(leader, new)
    scene.require(values, leader, new)


@tiered_case()
def a_lost_segment_is_not_skipped_and_its_last_copy_is_uploaded(scene, leader, follower):
    own = scene.bucket.proxies[follower]
    own.rule = proxy.only(["LIST"], proxy.error(403, "AccessDenied"))
    topic, values = scene.create(leader, follower), scene.fill(0, 13)
    scene.wait_until_evicted(12, leader)
    for key in scene.keys(4):
        scene.bucket.store.delete(key)
    own.rule = proxy.forward
    [new] = scene.join(1)
    scene.lead(leader, follower, new)
    new.wait_to_say("has no segment with the offsets 4 to before 8")
    lib.wait_until(lambda: fetch(new.address, topic, 0, 4).ErrorCode == KAFKA_STORAGE_ERROR, "56")
    follower.wait_to_say("has no sound segment with this replica's offset 4")
    assert scene.bases(follower) == [4, 8, 12]
    scene.lead(follower, leader, new)
    scene.wait_until_evicted(12, follower)
    new.stop()
    command(new, "remote", "repair")
    scene.require(values, new.start(), follower, leader)


@tiered_case()
def switching_off_moves_every_replica_to_the_local_start_of_the_leader(scene, leader, follower):
    topic = scene.create(leader, follower)
    scene.fill(0, 9)
    scene.wait_until_evicted(8, leader, follower)
    scene.configure({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    for node in (leader, follower):
        catalog = node.folder(topic) / tiered.CATALOG
        lib.wait_until(lambda it=catalog: not it.exists(), f"{catalog} to go")
        assert fetch(node.address, topic, 0, 8).LogStartOffset == 8
    scene.configure({"remote.storage.enable": "true"})
    scene.fill(9, 13)
    scene.wait_until_evicted(12, leader, follower)
    assert fetch(follower.address, topic, 0, 12).LogStartOffset == 8


@tiered_case()
def switching_off_after_a_download_on_each_replica_keeps_all_records(scene, leader, follower):
    topic, values = scene.create(leader, follower), scene.fill(0, 9)
    scene.wait_until_evicted(8, leader, follower)
    scene.configure({"remote.log.copy.disable": "true", **tiered.KEPT})
    for node in (follower, leader):
        node.stop()
        command(node, "remote", "download")
        scene.require(values, node.start())
    scene.configure({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    catalogs = [it.folder(topic) / tiered.CATALOG for it in (leader, follower)]
    lib.wait_until(lambda: not any(it.exists() for it in catalogs), "the catalogs to go")
    scene.require(values, leader, follower)


@tiered_case()
def damage_at_the_local_start_is_healed_and_not_uploaded(scene, leader, follower):
    topic, values = scene.create(leader, follower), scene.fill(0, 12)
    scene.wait_until_evicted(8, leader, follower)
    scene.cluster.wait_until_equal(topic)
    follower.stop()
    assert replicas.damage(follower.folder(topic), random.Random(1))
    follower.start()
    scene.lead(follower, leader)
    values += scene.fill(12, 13)
    scene.wait_until_evicted(12, leader, follower)
    assert "damage" in follower.said()
    scene.require(values, leader, follower)


@tiered_case()
def a_topic_that_declines_tiering_gets_its_first_segment_back(scene, leader, follower):
    configs = tiered.LOCAL | {"file.delete.delay.ms": 60_000}
    topic, values = scene.create(leader, follower, configs=configs), scene.fill(0, 9)
    scene.cluster.wait_until_equal(topic)
    follower.stop()
    # After a kill, only the checkpointed log start shows the loss.
    follower.start().kill()
    remove_segment(min(follower.folder(topic).glob("*.log")))
    follower.start()
    scene.lead(follower, leader)
    assert scene.admin.offset(topic, 0, EARLIEST) == 0
    scene.require(values, follower, leader)


@tiered_case()
def a_restart_that_keeps_failing_is_repeated_ever_more_slowly(scene, leader, follower):
    scene.create(leader)
    values = scene.fill(0, 9)
    scene.wait_until_evicted(8, leader)
    [key] = [it for it in scene.keys(4) if it.endswith(".indexes")]
    scene.bucket.store.put(key, bytes(len(scene.bucket.store.get(key))))
    kinds, began = scene.bucket.proxies[follower].kinds, time.monotonic()
    scene.assign(leader, follower)
    # Each attempt reads the damaged object twice.
    lib.wait_until(lambda: kinds["GET indexes"] >= 2 * 5, "five attempts")
    # A slow machine only adds to the pauses.
    assert time.monotonic() - began >= 1 + 2 + 4 + 8
    values += scene.fill(9, 13)
    scene.admin.wait_for_isr(scene.topic)
    reader = Reader(scene.topic, 0)
    reader.offset = 8
    assert [value for _, value in reader.read_to(follower, 13)] == values[8:]


@tiered_case()
def a_full_follower_gives_up_its_segment_once_the_bucket_has_a_sound_copy(scene, leader, _):
    admin, store = scene.admin, scene.bucket.store
    node = scene.cluster.uringlog(*URINGLOG_SETTINGS, "uringlog.reserve.bytes=4194304")
    start_on_small_disk(scene.bucket.serve(node))
    lib.wait_until(lambda: admin.is_unfenced(node.id), "a new broker")
    topic = scene.create(leader, node, configs={"internal.segment.bytes": 12_100_000})
    values = [tiered.value(it, 500_000) for it in range(25)]
    for value in values[:16]:
        admin.produce(topic, 0, [value])
    scene.bucket.proxies[node].rule = hold = proxy.Hold("GET indexes")
    with full_disk(node):
        for value in values[16:]:
            admin.produce(topic, 0, [value], acks=1)
        scene.wait_until_evicted(24, leader)
        [key] = [it for it in scene.keys(0) if it.endswith(".log")]
        sound = store.get(key)
        store.put(key, bytes(len(sound)))
        hold.released.set()
        node.wait_to_say("this replica may have the last copy")
        assert scene.bases(node)[0] == 0
        store.put(key, sound)
        scene.lead(node, leader)
        assert scene.bases(node)[0] >= 24
        assert admin.offset(topic, 0, EARLIEST) == 0
        scene.require(values, node)


@tiered_case(needs=RUNNING)
def no_segment_goes_while_apache_kafka_or_another_prefix_has_a_replica(scene, leader, follower):
    apache, [other] = scene.cluster.node(1), scene.join(1, remote=f"{tiering.URL}-other")
    topic, values = scene.create(leader, follower, apache), scene.fill(0, 13)
    lib.wait_until(lambda: len(scene.keys(8)) == 3, "the uploads")
    for node in (leader, follower):
        node.wait_to_say("segments stay on the disk: broker 1 has a replica")
    scene.lead(leader, follower, other)
    other.wait_to_say(f"broker {leader.id} has a replica")
    assert [scene.bases(it) for it in (leader, follower, other)] == [[0, 4, 8, 12]] * 3
    scene.lead(leader, follower)
    scene.wait_until_evicted(12, leader, follower)
    scene.lead(leader)
    scene.assign(leader, apache, other)
    leader.wait_to_say("The offsets 0 to before 12 have left this disk")
    other.wait_to_say("start this broker with the same --remote")
    leader.stop()
    command(leader, "remote", "download", "--topic", topic)
    scene.require(values, leader.start(), apache, other)
