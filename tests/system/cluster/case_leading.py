"""uringlog as a leader: the ISR, stops and starts, reassignments, and who may be elected."""

import json
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

from system.cluster import replicas
from system.cluster.admin import NOT_LEADER_OR_FOLLOWER, TOPIC, checked, patiently
from system.cluster.cases import LEADING, MIXED, case
from system.cluster.cluster import LAG_MS
from system.cluster.faults import BELOW_HIGH_WATERMARK
from system.cluster.observing import metrics, serve_http
from system.cluster.readers import values_at
from system.cluster.stand_in import StandIn
from system.cluster.steady import SteadyLoad
from system.support import lib
from system.support.protocol import ask

REQUEST_TIMED_OUT = 7
SPREAD = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]


def produce(node, topic, value, timeout_ms):
    """One attempt with acks=all; its error code."""
    data = [{"Name": topic, "PartitionData": [{"Records": replicas.batch_of([value])}]}]
    answer = ask(node.address, "Produce", 9, Acks=-1, TimeoutMs=timeout_ms, TopicData=data)
    return answer.Responses[0].PartitionResponses[0].ErrorCode


def stored(node, topic):
    return [it[2] for batch in replicas.batches(node.folder(topic)) for it in batch.records()]


def registration(cluster, topic):
    """Partition 0 in the controller's own log."""
    image = json.loads(cluster.command("cluster", "image", cluster.controllers[0].data, "--json"))
    return next(it for it in image["topics"] if it["name"] == topic)["partitions"][0]


def claims(node):
    """Whether each registration since the node's start has claimed a clean stop."""
    return [it == "true" for it in re.findall(r"is_clean=(\w+)", node.said())]


def prefer(cluster, topic, assignment):
    cluster.admin.move(topic, assignment)
    cluster.admin.elect(topic)
    cluster.admin.wait_for(topic, lambda it: it.leader == it.replicas[0], "preferred leaders")


def with_stand_in(cluster, stand_in, count):
    """A topic that broker 1 leads with so many records, and that the stand-in is to join."""
    topic = cluster.topic([[1, 2]])
    for _ in range(count):
        cluster.admin.produce(topic, 0, [b"value"])
    cluster.admin.reassign(topic, [[1, 2, stand_in.id]])
    return topic


def join(cluster, stand_in, topic, offset):
    def has_joined():
        stand_in.confirm(cluster.node(1), topic, offset)
        return stand_in.id in cluster.admin.partitions(topic)[0].isr

    lib.wait_until(has_joined, "the stand-in to join the ISR")


def isr_changes_are_decided(cluster, stand_in):
    """A node has one queue for them, so a later one is decided no sooner."""
    join(cluster, stand_in, with_stand_in(cluster, stand_in, 0), 0)


@case(quick=True, needs=LEADING)
def only_an_unfenced_follower_that_has_all_committed_records_joins_the_isr(cluster):
    leader = cluster.node(1)
    with StandIn(cluster) as follower:
        early, behind, impostor = (with_stand_in(cluster, follower, 2) for _ in range(3))
        follower.confirm(leader, early, 2)
        follower.unfence(leader)
        follower.confirm(leader, behind, 1)
        follower.confirm(leader, impostor, 0)
        assert not follower.fetch(leader, impostor, 2, follower.epoch + 1)
        isr_changes_are_decided(cluster, follower)
        for topic in (early, behind, impostor):
            assert follower.id not in cluster.admin.partitions(topic)[0].isr
        join(cluster, follower, behind, 2)


@case(needs=LEADING)
def a_fetch_from_before_a_followers_crash_does_not_bring_it_in(cluster):
    leader = cluster.node(1)
    with StandIn(cluster) as follower:
        topic, old_epoch = with_stand_in(cluster, follower, 2), follower.epoch
        follower.confirm(leader, topic, 2)
        follower.fall_silent()
        follower.register()
        follower.unfence(leader)
        assert follower.fetch(leader, topic, 2, old_epoch) == NOT_LEADER_OR_FOLLOWER
        isr_changes_are_decided(cluster, follower)
        assert follower.id not in cluster.admin.partitions(topic)[0].isr
        join(cluster, follower, topic, 2)


@case(needs=LEADING)
def a_follower_that_stops_fetching_leaves_the_isr_and_producers_go_on(cluster):
    with StandIn(cluster) as follower:
        follower.unfence(cluster.node(1))
        topic = with_stand_in(cluster, follower, 1)
        join(cluster, follower, topic, 1)
        assert produce(cluster.node(1), topic, b"waits", 25_000) == 0
        cluster.admin.wait_for_isr(topic, [1, 2])
        assert cluster.admin.is_unfenced(follower.id)


def fetch_visits(node):
    counters = metrics(node).items()
    return sum(value for name, value in counters if name.startswith("uringlog_fetch_visits_total"))


@case(quick=True, needs=LEADING)
def a_follower_visits_idle_partitions_by_the_clock_and_not_with_each_fetch(cluster):
    partitions, appends = 60, 100
    leader = serve_http(cluster.uringlog(f"replica.lag.time.max.ms={LAG_MS}", shards=2))
    lib.wait_until(lambda: cluster.admin.is_unfenced(leader.id), "the leader to be unfenced")
    topic = cluster.topic([[leader.id, 2]] * partitions)
    for index in range(partitions):
        cluster.admin.produce(topic, index, [b"first"])
    began, before = time.monotonic(), fetch_visits(leader)
    for _ in range(appends):
        assert produce(leader, topic, b"value", 20_000) == 0
    visits = fetch_visits(leader) - before
    # The request that begins a period reads all partitions, at most three times.
    periods = 2 + (time.monotonic() - began) * 1000 / (LAG_MS / 10)
    assert visits <= 8 * appends + periods * 3 * partitions, visits
    before = fetch_visits(leader)
    lib.wait_until(lambda: before + 2 * partitions <= fetch_visits(leader), "the periodic visits")
    cluster.admin.produce(topic, partitions - 1, [b"last"])
    cluster.wait_until_equal(topic)
    assert all(set(it.isr) == {leader.id, 2} for it in cluster.admin.partitions(topic))


@case(needs=LEADING)
def an_isr_change_that_no_controller_answers_is_not_assumed(cluster):
    """Neither that a follower has left, nor that one has not joined."""
    leader, controller = cluster.node(1), cluster.controllers[0]
    with StandIn(cluster) as follower:
        follower.unfence(leader)
        leaving, joining = (with_stand_in(cluster, follower, 1) for _ in range(2))
        join(cluster, follower, leaving, 1)
        follower.confirm(leader, joining, 0)
        controller.pause()
        since = leader.log.stat().st_size
        follower.confirm(leader, joining, 1)
        assert produce(leader, leaving, b"first", 500) == REQUEST_TIMED_OUT
        lib.wait_until(lambda: f"{leaving}-0" in leader.said(since), "the leader to ask")
        for topic in (leaving, joining):
            assert produce(leader, topic, b"second", 3000) == REQUEST_TIMED_OUT
            assert cluster.admin.offset(topic, 0) == 1
        controller.resume()
        for topic in (leaving, joining):
            cluster.admin.produce(topic, 0, [b"third"])
            cluster.admin.wait_for_isr(topic, [1, 2])
            cluster.wait_until_equal(topic, cluster.node(2))


@case(needs=LEADING)
def a_leader_that_was_paused_blames_no_follower(cluster):
    node, lag_s = cluster.join("replica.lag.time.max.ms=4000"), 4
    with SteadyLoad(cluster, cluster.topic([[node.id, 1, 2]] * 4)) as load:
        for _ in range(2):
            # Or the leader would be replaced.
            cluster.controllers[0].pause()
            node.pause()
            time.sleep(1.5 * lag_s)
            node.resume()
            load.wait_for_progress()
            cluster.controllers[0].resume()
        assert "has not caught up" not in node.said()


def restart_in_turn(cluster):
    admin, topic = cluster.admin, cluster.topic(SPREAD * 2)
    with SteadyLoad(cluster, topic) as load:
        for node in cluster.brokers:
            assert node.stop() == node.STOPPED
            # The controller has agreed to the stop only when the others knew their roles.
            assert all(it.leader not in (node.id, -1) for it in admin.partitions(topic))
            load.wait_for_progress()
            node.start()
            admin.wait_for_isr(topic)
            admin.elect(topic)
            load.wait_for_progress()
    assert claims(cluster.node(3)) == [True]
    assert BELOW_HIGH_WATERMARK not in cluster.node(3).said()


@case(needs=LEADING)
def a_rolling_restart_under_load_loses_and_repeats_nothing(cluster):
    cluster.node(1).stop()
    cluster.node(1).flags["shards"] = 8
    cluster.restore()
    restart_in_turn(cluster)


@case(needs=MIXED)
def a_rolling_restart_beside_apache_brokers_loses_and_repeats_nothing(cluster):
    restart_in_turn(cluster)


def elect_in_turn(cluster):
    topic = cluster.topic(SPREAD)
    with SteadyLoad(cluster, topic) as load:
        for turn in (1, 2, 0):
            prefer(cluster, topic, SPREAD[turn:] + SPREAD[:turn])
            load.wait_for_progress()


@case(quick=True, needs=LEADING)
def preferred_elections_under_load_lose_and_repeat_nothing(cluster):
    elect_in_turn(cluster)


@case(quick=True, needs=MIXED)
def leadership_goes_to_and_from_apache_brokers_under_load(cluster):
    elect_in_turn(cluster)


@case(needs=MIXED)
def reassignments_move_partitions_to_the_node_and_away_under_load(cluster):
    """A move that takes the leader away ends with NEW_LEADER_ELECTED."""
    node, topic = cluster.node(3), cluster.topic([[1, 2], [2, 1]])
    with SteadyLoad(cluster, topic) as load:
        for assignment in ([3, 1], [3], [1, 2], [3], [3, 2], [2, 1]):
            prefer(cluster, topic, [assignment] * 2)
            load.wait_for_progress()
        lib.wait_until(lambda: not node.folder(topic).exists(), "the replica to be retired")


@case(needs=LEADING)
def a_cancelled_reassignment_leaves_the_leader_as_it_was(cluster):
    topic = cluster.topic([[1, 2]])
    with StandIn(cluster) as target, SteadyLoad(cluster, topic) as load:
        target.unfence(cluster.node(1))
        cluster.admin.reassign(topic, [[3, target.id]])
        cluster.admin.wait_for_isr(topic, [1, 2, 3])
        cluster.admin.reassign(topic, [None])
        cluster.admin.wait_for(topic, lambda it: set(it.replicas) == {1, 2}, "the cancellation")
        load.wait_for_progress()
        assert cluster.admin.partitions(topic)[0].leader == 1


@case(needs=LEADING)
def a_leader_that_missed_another_leadership_goes_on(cluster):
    """It sees only the last of the images, or all of them at once."""
    admin, node = cluster.admin, cluster.node(3)
    topic = cluster.topic([[3, 1, 2]])
    with SteadyLoad(cluster, topic) as load:
        node.pause()
        prefer(cluster, topic, [[1, 2, 3]])
        admin.reassign(topic, [[3, 1, 2]])
        admin.try_to_elect(topic)
        node.resume()
        prefer(cluster, topic, [[3, 1, 2]])
        load.wait_for_progress()


@case(quick=True, needs=LEADING)
def a_deletion_answers_who_waits_and_the_next_topic_begins_empty(cluster):
    admin, leader = cluster.admin, cluster.node(1)
    with StandIn(cluster) as follower, ThreadPoolExecutor() as pool:
        follower.unfence(leader)
        topic = with_stand_in(cluster, follower, 1)
        join(cluster, follower, topic, 1)
        waiting = pool.submit(produce, leader, topic, b"waits", 25_000)
        lib.wait_until(lambda: b"waits" in stored(leader, topic), "the append")
        admin.delete_topic(topic)
        # On a slow machine the follower has left the ISR first.
        assert waiting.result() in (0, NOT_LEADER_OR_FOLLOWER)
    lib.wait_until(lambda: topic not in admin.topics(), "the deletion")
    admin.create_topic(topic, [[1, 2]])
    assert admin.produce(topic, 0, [b"new"]) == 0
    cluster.wait_until_equal(topic)


@case(needs=LEADING)
def a_stop_without_controllers_answers_who_waits(cluster):
    node = cluster.join("uringlog.controlled.shutdown.timeout.ms=500")
    topic = cluster.topic([[node.id, 1]])
    cluster.admin.produce(topic, 0, [b"committed"])
    cluster.controllers[0].pause()
    cluster.node(1).pause()
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(produce, node, topic, b"waits", 25_000)
        lib.wait_until(lambda: b"waits" in stored(node, topic), "the append")
        assert node.stop() == 0
        assert waiting.result() == NOT_LEADER_OR_FOLLOWER


def on_new_nodes(cluster):
    """A topic on two more nodes, so that brokers are left to ask when both are down."""
    first, second = (cluster.join(**{"log-level": "info"}) for _ in range(2))
    topic = cluster.topic([[first.id, second.id]])
    cluster.admin.produce(topic, 0, [b"committed"])
    return topic, first, second


def wait_for_leader(cluster, topic, node_id):
    cluster.admin.wait_for(topic, lambda it: it.leader == node_id, f"leader {node_id}")


@case(needs=LEADING)
def a_replica_that_stopped_in_order_is_elected_from_the_elr(cluster):
    topic, first, second = on_new_nodes(cluster)
    assert second.stop() == 0
    cluster.admin.produce(topic, 0, [b"uncommitted"], acks=1)
    first.kill()
    wait_for_leader(cluster, topic, -1)
    assert claims(second.start()) == [True]
    wait_for_leader(cluster, topic, second.id)
    assert not registration(cluster, topic)["recovering"]
    assert claims(first.start()) == [False]
    end = cluster.admin.produce(topic, 0, [b"new"]) + 1
    assert values_at(second, topic, end) == [b"committed", b"new"]
    cluster.wait_until_equal(topic)


@case(needs=LEADING)
def a_replica_that_may_have_lost_records_is_not_elected_from_the_elr(cluster):
    topic, first, second = on_new_nodes(cluster)
    assert second.stop() == 0 and first.stop() == 0
    shutil.rmtree(second.folder(topic))
    assert claims(second.start()) == [True, False]
    state = registration(cluster, topic)
    assert (state["leader"], state["elr"]) == (None, [first.id])
    second.wait_to_say(f"{topic}-0 is online again")
    assert second.stop() == 0
    cluster.command("recover", second.data)
    assert claims(second.start()) == [False]
    first.start()
    cluster.admin.wait_for_isr(topic)
    assert values_at(second, topic, 1) == [b"committed"]


@case(needs=LEADING)
def an_unclean_leader_serves_at_once_and_recovers_with_its_next_isr_change(cluster):
    admin, (topic, first, second) = cluster.admin, on_new_nodes(cluster)
    admin.configure(TOPIC, topic, {"min.insync.replicas": 1})
    second.stop()
    admin.produce(topic, 0, [b"lost"])
    first.stop()
    second.start()
    admin.elect(topic, is_unclean=True)
    assert admin.produce(topic, 0, [b"new"]) == 1
    state = registration(cluster, topic)
    assert (state["recovering"], state["isr"]) == (True, [second.id])
    first.start()
    admin.wait_for_isr(topic)
    assert not registration(cluster, topic)["recovering"]
    cluster.wait_until_equal(topic)
    assert values_at(first, topic, 2) == [b"committed", b"new"]
    assert BELOW_HIGH_WATERMARK in first.said()


@case(needs=LEADING)
def a_last_leader_that_was_wiped_does_not_empty_the_other_replicas(cluster):
    def wipe(node, _):
        node.kill()
        shutil.rmtree(node.data)

    check_last_leader_with_a_loss(cluster, wipe)


@case(needs=LEADING)
def a_last_leader_that_has_lost_its_tail_does_not_cut_the_other_replicas(cluster):
    def cut_short(node, topic):
        assert node.stop() == 0
        for segment in node.folder(topic).glob("*.log"):
            segment.write_bytes(b"")

    check_last_leader_with_a_loss(cluster, cut_short)


@case(needs=LEADING)
def a_last_leader_with_an_old_copy_loses_nothing_by_starting_empty(cluster):
    admin, (topic, first, second) = cluster.admin, on_new_nodes(cluster)
    old = first.work / "old"
    assert first.stop() == 0
    shutil.copytree(first.data, old)
    first.start()
    admin.wait_for_isr(topic)
    admin.elect(topic)
    admin.wait_for(topic, lambda it: it.leader == first.id, "the first leader")
    admin.produce(topic, 0, [b"later"])
    second.kill()
    admin.wait_for_isr(topic, [first.id])
    first.kill()
    shutil.rmtree(first.data)
    old.rename(first.data)
    assert "restored or old copy" in first.refusal()
    first.data.rename(old)
    second.start()
    first.start().wait_to_say("can lose acknowledged records")
    assert registration(cluster, topic)["leader"] is None
    admin.elect(topic, is_unclean=True)
    admin.wait_for_isr(topic)
    assert values_at(first, topic, 2) == [b"committed", b"later"]


def check_last_leader_with_a_loss(cluster, end_and_lose):
    admin, (topic, first, second) = cluster.admin, on_new_nodes(cluster)
    second.kill()
    admin.wait_for_isr(topic, [first.id])
    end_and_lose(first, topic)
    second.start()
    for _ in range(2):
        first.kill()
        first.start().wait_to_say("unclean election")
        assert registration(cluster, topic)["leader"] is None
    admin.elect(topic, is_unclean=True)
    admin.wait_for_isr(topic)
    assert values_at(first, topic, 1) == [b"committed"]


@case(needs=LEADING)
def the_only_replica_leads_again_after_a_stop_and_after_a_kill(cluster):
    admin, node = cluster.admin, cluster.join()
    topic = cluster.topic([[node.id]])
    for offset, end in enumerate((node.stop, node.kill)):
        assert admin.produce(topic, 0, [b"value"]) == offset
        end()
        node.start()
        assert admin.offset(topic, 0) == offset + 1


@case(needs=LEADING)
def a_restarted_leader_shows_what_was_committed_and_no_more(cluster):
    admin, (topic, first, second) = cluster.admin, on_new_nodes(cluster)
    second.stop()
    admin.produce(topic, 0, [b"uncommitted"], acks=1)
    assert first.stop() == 0
    first.start()
    asked = {"Topics": [{"Topic": topic, "Partitions": [{"PartitionMaxBytes": 1 << 20}]}]}

    def read():
        return checked(ask(first.address, "Fetch", 12, **asked).Responses[0].Partitions[0])

    wait_for_leader(cluster, topic, first.id)
    part = patiently(read)
    assert part.HighWatermark == 1 and b"uncommitted" not in part.Records
    second.start()
    assert values_at(first, topic, 2) == [b"committed", b"uncommitted"]
