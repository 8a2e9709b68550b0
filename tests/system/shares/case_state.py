"""The share coordinator and its topic: pruning, backups, a full disk, and the way to Kafka."""

import itertools
import random
import shutil
from contextlib import contextmanager

from system.power_cuts import images
from system.shares.case_durability import fill
from system.shares.case_logs import Transaction
from system.shares.checks import counts, drain, offsets
from system.shares.trial import SETTINGS
from system.support import fetching, lib, raw, sharing
from system.support.cases import case, equal, full_case
from system.support.disks import small_disk
from system.support.sharing import (
    ACKNOWLEDGED,
    AVAILABLE,
    REJECT,
    RELEASE,
    STATE_TOPIC,
    Error,
)
from system.versus_kafka import take_back

ONE_PARTITION = "share.coordinator.state.topic.num.partitions=1"
PRUNING = (ONE_PARTITION, "share.coordinator.state.topic.prune.interval.ms=30")
RETENTION = (
    "log.retention.check.interval.ms=30",
    "log.initial.task.delay.ms=0",
    "log.segment.delete.delay.ms=0",
)
KEPT = {"retention.bytes": -1, "max.message.bytes": 1 << 20}
ANY_EPOCH = {"StateEpoch": -1, "LeaderEpoch": -1}
INVALID_TOPIC, POLICY_VIOLATION, ARCHIVING = 17, 44, 3
# The offsets and delivery counts that `with_holes` leaves.
LEFT = [(2, 1), (4, 2), (6, 1), (8, 1), (9, 1)]


def with_holes(server):
    """Returns a queue whose offsets 2 and 6 are locked, and therefore in no stored range."""
    queue = server.queue(10)
    session = queue.session()
    held = session.take(8)
    session.settle([held[it] for it in (0, 1, 3, 7)])
    session.settle([held[4]], RELEASE)
    session.settle([held[5]], REJECT)
    return queue


def store(queue, start, *ranges):
    fields = {
        "StartOffset": start,
        "StateBatches": sharing.state_batches(*ranges),
        **ANY_EPOCH,
    }
    key = queue.group, queue.partition
    answer = sharing.when_loaded(
        lambda: sharing.write_state(queue.server.ask, *key, **fields)
    )
    equal(answer.ErrorCode, 0)


def stored_ranges(queue):
    key = queue.group, queue.partition
    found = sharing.when_loaded(
        lambda: sharing.read_state(queue.server.ask, *key, LeaderEpoch=-1)
    )
    return [tuple(vars(it).values()) for it in found.StateBatches]


def scattered(start, count):
    return [(it, it, ACKNOWLEDGED, 1) for it in range(start + 1, start + 2 * count, 2)]


def bounds(server):
    both = (fetching.EARLIEST, fetching.LATEST)
    return range(
        *(server.insist(fetching.list_offset, STATE_TOPIC, 0, it)[1] for it in both)
    )


def wait_until_pruned(server, keys):
    lib.wait_until(
        lambda: len(bounds(server)) == keys, f"a log of {keys} snapshots", pause=0.02
    )


def command(trial, *arguments):
    done = lib.run([trial.binary, *map(str, arguments)])
    assert done.returncode == 0, done
    return done.stdout.decode()


@case
def pruning_passes_idle_keys_and_deleted_topics_and_a_kill_loses_nothing(trial):
    server = trial.server(*PRUNING).start()
    idle, busy = with_holes(server), server.queue(5)
    drain(busy, 5)
    wait_until_pruned(server, 2)
    equal(
        server.ask("DeleteTopics", 5, TopicNames=[busy.topic]).Responses[0].ErrorCode, 0
    )
    wait_until_pruned(server, 1)
    server.restart()
    equal(counts(drain(idle, 10)), LEFT)
    assert "disagrees" not in server.said()


@case
def the_topic_is_internal_and_has_one_replica(trial):
    server = trial.common()
    server.queue()
    [topic] = server.ask("Metadata", 12, Topics=[{"Name": STATE_TOPIC}]).Topics
    equal((topic.IsInternal, topic.Partitions[0].ReplicaNodes), (True, [server.id]))
    equal(raw.delete_records(server.connect(), STATE_TOPIC, 0, -1), INVALID_TOPIC)
    refused = server.cli("produce", STATE_TOPIC, stdin=b"text\n")
    assert refused.returncode and STATE_TOPIC.encode() in refused.stderr, refused


@case
def all_writes_of_a_partition_in_one_request_count_and_a_refusal_is_not_hidden(trial):
    queue = trial.common().queue()
    ranges = [(1, 1, ACKNOWLEDGED, 1), (3, 4, AVAILABLE, 2), (6, 6, ACKNOWLEDGED, 1)]
    rows = [{"StateBatches": sharing.state_batches(it), **ANY_EPOCH} for it in ranges]
    rows[1]["StateEpoch"] = 0
    topics = [{"TopicId": queue.partition.topic_id, "Partitions": rows}]
    answer = queue.server.ask(
        "WriteShareGroupState", 0, GroupId=queue.group, Topics=topics
    )
    equal(
        [it.ErrorCode for it in answer.Results[0].Partitions],
        [Error.FENCED_STATE_EPOCH],
    )
    equal(stored_ranges(queue), ranges[::2])


@case
def dead_letters_and_a_later_leader_epoch_from_a_cluster_stop_no_queue(trial):
    queue = trial.common().queue(4)
    store(queue, 0, (1, 2, ARCHIVING, 5))
    sharing.read_state(queue.server.ask, queue.group, queue.partition, LeaderEpoch=99)
    equal(stored_ranges(queue), [(1, 2, ARCHIVING, 5)])
    equal(offsets(drain(queue, 4)), [0, 3])


@case
def a_backup_has_the_queues(trial):
    server, restored, backup = (
        trial.server(*PRUNING).start(),
        trial.server(),
        trial.work / "backup",
    )
    queue = with_holes(server)
    wait_until_pruned(server, 1)
    command(trial, "backup", server.data, backup)
    restored.work.mkdir()
    command(trial, "restore", backup, restored.data)
    queue.server = restored.start()
    equal(counts(drain(queue, 10)), LEFT)


@full_case
def pruning_frees_the_disk_between_kills_and_backups(trial):
    server, chance = trial.server(*PRUNING, *RETENTION).start(), random.Random(1)
    idle, busy, backup = with_holes(server), server.queue(), trial.work / "backup"
    # A start lowers a state that reaches beyond its log.
    for _ in range(55):
        server.append(busy.partition, [b""] * 4000)
    starts = itertools.count(0, 4000)
    for turn in range(6):
        for start in itertools.islice(starts, chance.randrange(5, 10)):
            store(busy, start, *scattered(start, 2000))
        if turn % 2:
            server.kill()
        command(trial, "backup", server.data, backup)
        server.restart()
        equal((busy.stored()[0], stored_ranges(busy)), (start, scattered(start, 2000)))
    lib.wait_until(
        lambda: len([*server.folder(STATE_TOPIC).glob("*.log*")]) == 1, "one segment"
    )
    assert not (server.folder(STATE_TOPIC) / f"{0:020}.log").exists()
    server.kill()
    command(trial, "verify", server.data)
    shutil.rmtree(server.data)
    command(trial, "restore", backup, server.data)
    server.start()
    equal((busy.stored()[0], counts(drain(idle, 10))), (start, LEFT))


@contextmanager
def power_cut(trial, *settings):
    """Yields a queue in page-cache mode without background syncs. Afterwards its server runs on a
    copy of the device, which lacks all that was not synced."""
    unsynced = ("uringlog.durability=page-cache", "uringlog.sync.interval.ms=0")
    server, cut = trial.server(*settings, *unsynced), trial.work / "cut"
    with small_disk(server, 64 << 20):
        queue = server.start().queue(20)
        images.run("sync", "--file-system", server.data)
        yield queue
        server.kill()
        images.copy(server.work / "image", cut)
    trial.enter_context(images.mounted(cut, "ext4", server.data.parent))
    trial.enter_context(server).start()


@full_case
def pruning_syncs_its_snapshots_in_page_cache_mode(trial):
    with power_cut(trial, *PRUNING) as queue:
        store(queue, 7, *scattered(7, 3))
        wait_until_pruned(queue.server, 1)
    equal((queue.stored()[0], stored_ranges(queue)), (7, scattered(7, 3)))


@full_case
def an_initialization_is_synced_in_page_cache_mode(trial):
    with power_cut(trial) as queue:
        key = queue.group, queue.partition
        sharing.initialize_state(queue.server.ask, *key, StateEpoch=99, StartOffset=7)
    equal(queue.stored(), (7, 0))


@full_case
def a_deletion_is_synced_in_page_cache_mode(trial):
    with power_cut(trial) as queue:
        ask, group = queue.server.ask, queue.group
        equal(sharing.alter_offsets(ask, group, {queue.partition: 7}).ErrorCode, 0)
        equal(sharing.delete_group(ask, group).ErrorCode, 0)
    equal(queue.stored(), (-1, -1))


@full_case
def no_setting_cuts_the_topic_or_refuses_its_records(trial):
    defaults = ("log.retention.bytes=1", "log.roll.ms=1", "message.max.bytes=1000")
    server = trial.server(ONE_PARTITION, *RETENTION, *defaults).start()
    queue = server.queue(600, partitions=server.topic(configs=KEPT))
    configs = ("cleanup.policy=compact,delete", "retention.ms=1")
    equal(server.cli("config", "set", f"topic/{STATE_TOPIC}", *configs).returncode, 0)
    for start in (0, 200, 400):
        store(queue, 0, *scattered(start, 100))
    # The second deletion in an ordinary topic shows that a whole pass of retention has run.
    [witness] = server.topic(configs={"retention.ms": 1})
    for end in (1, 2):
        server.append(witness, [b"old"])
        earliest = (fetching.list_offset, witness.topic, 0, fetching.EARLIEST)
        lib.wait_until(
            lambda end=end, it=earliest: server.insist(*it)[1] == end, "retention"
        )
    equal(bounds(server).start, 0)
    server.restart()
    equal(stored_ranges(queue), scattered(0, 300))


@full_case
def the_reserve_lets_the_first_share_group_drain_a_full_disk(trial):
    server = trial.server()
    server.settings = [
        it for it in SETTINGS if "reserve" not in it and "partitions" not in it
    ]
    trial.enter_context(small_disk(server, 256 << 20))
    partitions = server.start().topic()
    server.append(partitions[0], [b"job"] * 300)
    fill(server.data.parent / "ballast")
    queue = server.queue(partitions=partitions)
    equal(offsets(drain(queue, 300, MaxRecords=1, ShareAcquireMode=1)), [*range(300)])
    server.restart()
    equal(queue.stored(), (300, 0))


@full_case
def the_default_topics_fit_a_small_server_whose_limit_of_states_has_a_remedy(trial):
    server = trial.server()
    server.settings = [it for it in SETTINGS if "partitions" not in it]
    server.settings.append(f"uringlog.memory.bytes.max={32 << 20}")
    server.wrapper = ["prlimit", "--nofile=128"]
    queue = server.start().queue(3, partitions=server.topic(60))
    sharing.when_loaded(
        lambda: sharing.find_coordinator(server.ask, "producer", kind=1)
    )
    rows = {it: {"Partition": it.index} for it in queue.partitions}

    def errors(api, group):
        answer = server.ask(api, 0, GroupId=group, Topics=sharing.by_topic(rows))
        return {it.ErrorCode for it in answer.Results[0].Partitions} - {0}

    groups = [f"filler-{it}" for it in range(200)]
    equal(
        set().union(*(errors("InitializeShareGroupState", it) for it in groups)),
        {POLICY_VIOLATION},
    )
    server.wait_to_say("delete unused share groups")
    equal(len(drain(queue, 3)), 180)
    for group in groups:
        equal(errors("DeleteShareGroupState", group), set())
    equal(errors("InitializeShareGroupState", "new"), set())


def use_up_ranges(queue):
    """Gives further groups as many ranges as the only share coordinator takes."""
    count, groups = 4096, (f"filler-{it}" for it in itertools.count())
    while count > 8:
        key = queue.server.ask, next(groups), queue.partition
        equal(sharing.initialize_state(*key, StateEpoch=1, StartOffset=0).ErrorCode, 0)
        ranges = sharing.state_batches(*((it, it, ACKNOWLEDGED, 1) for it in range(1, 2 * count, 2)))
        if error := sharing.write_state(*key, StartOffset=0, StateBatches=ranges, **ANY_EPOCH).ErrorCode:
            equal(error, POLICY_VIOLATION)
            count //= 2


@full_case
def a_queue_advances_while_other_groups_have_used_up_the_ranges(trial):
    server = trial.server(ONE_PARTITION, f"uringlog.memory.bytes.max={32 << 20}").start()
    queue = server.queue()
    transaction, session, accepted = Transaction(queue, "small"), queue.session(), []
    # The leader stores each marker as a range of its own.
    for _ in range(40):
        transaction.write(b"job").end(commits=True)
    use_up_ranges(queue)
    equal(len(session.poll()), 40)
    server.wait_to_say("delivers records again")
    while len(accepted) < 40:
        held = session.poll()
        session.settle(held)
        accepted += offsets(held)
    equal(accepted, [*range(0, 80, 2)])


@full_case
def released_records_get_mixed_outcomes_while_the_ranges_are_used_up(trial):
    server = trial.server(ONE_PARTITION, f"uringlog.memory.bytes.max={32 << 20}").start()
    queue = server.queue(40)
    session = queue.session()
    session.settle(session.take(40), RELEASE)
    use_up_ranges(queue)
    session.acknowledge(sharing.acks_of(session.take(40)[1::2], REJECT))
    server.wait_to_say("delivers records again")
    while queue.stored() != (40, 0):
        held = session.poll()
        session.settle(held[1::2], REJECT)
        session.settle(held[::2])


@full_case
def verify_names_a_start_offset_beyond_the_end_and_its_command_mends_it(trial):
    server = trial.server().start()
    queue = server.queue(3)
    store(queue, 50)
    server.kill()
    remedy = (
        f"group reset {queue.group} --topic {queue.topic}:0 --to-offset 3 --execute"
    )
    assert remedy in command(trial, "verify", server.data)
    equal(server.start().cli(*remedy.split()).returncode, 0)
    assert queue.group not in command(trial, "verify", server.data)


@full_case
def a_reset_revives_a_queue_whose_state_is_lost(trial):
    server = trial.server().start()
    queue = server.queue(3)
    equal(
        server.ask("DeleteTopics", 5, TopicNames=[STATE_TOPIC]).Responses[0].ErrorCode,
        0,
    )
    reset = server.cli(
        "group",
        "reset",
        queue.group,
        "--topic",
        queue.topic,
        "--to-earliest",
        "--execute",
    )
    assert reset.returncode == 0, reset
    equal(offsets(drain(queue, 3)), [0, 1, 2])


def check_deleted(server, *queues):
    for queue in queues:
        found = sharing.when_loaded(
            lambda it=queue: sharing.describe(server.ask, it.group)
        )
        equal((found.ErrorCode, queue.stored()), (Error.GROUP_ID_NOT_FOUND, (-1, -1)))


def delete(server, queue):
    """Deletes a group with Kafka's tool."""
    arguments = [
        "--bootstrap-server",
        server.address,
        "--delete",
        "--group",
        queue.group,
    ]
    done = lib.run([lib.KAFKA, "share-groups", *arguments])
    assert b"was successful" in done.stdout, done


@full_case
def queues_with_holes_go_to_kafka_and_back(trial):
    server = trial.server(*PRUNING, shards=2).start()
    pruned, deleted_here = with_holes(server), with_holes(server)
    wait_until_pruned(server, 2)
    server.settings.remove(PRUNING[1])
    updated = with_holes(server.restart())
    delete(server, deleted_here)
    # A kill leaves the holes, which the end of a session would fill.
    equal(server.restart().stop(), 0)

    # Kafka takes the server's port, so the queues' requests reach it.
    kafka = take_back.Kafka(trial.work / "kafka", server.data)
    kafka.port, kafka.bootstrap = server.port, server.address
    kafka.prepare()
    with open(kafka.work / "server.properties", "a") as properties:
        print(ONE_PARTITION, file=properties)
        # A killed broker cannot register again before its old session has ended.
        print("broker.session.timeout.ms=15000", file=properties)
    trial.callback(lambda: kafka.is_up() and kafka.end("kill"))
    kafka.start()
    check_deleted(server, deleted_here)
    for queue in (pruned, updated):
        equal(queue.stored(), (2, 3))
        equal(sorted(counts(queue.session().take(5))), LEFT)
    from_kafka = with_holes(server)
    delete(server, pruned)
    kafka.end("kill")
    kafka.start()
    check_deleted(server, deleted_here, pruned)
    equal([it for it in kafka.lines() if "] ERROR " in it], [])
    kafka.end("stop")

    server.start()
    # A lock may have timed out in Kafka, which raises its count.
    for queue in (updated, from_kafka):
        equal(offsets(drain(queue, 10)), [offset for offset, _ in LEFT])
    delete(server, from_kafka)
    check_deleted(server.restart(), deleted_here, pruned, from_kafka)
