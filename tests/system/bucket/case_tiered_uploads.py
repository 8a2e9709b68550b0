"""Kills and a failing store during uploads cost no record, and leave no object behind."""

from contextlib import closing

from confluent_kafka import Consumer, KafkaError, TopicPartition

from system.bucket import proxy
from system.bucket.store import ACCESS_KEY, SECRET_KEY, Response
from system.bucket.tiered import CATALOG, KEPT, NO_DELAY, TieredServer, evicted, records
from system.support import fetching, lib, raw, reading
from system.support.cases import case, equal, full_case

PUTS = ("PUT log", "PUT indexes", "PUT rsm-manifest")


def check_after_kills(server, end):
    """A recovery may change a segment's indexes, and with them its keys. The objects of the
    interrupted upload must go with their records."""
    equal(server.wait_until_evicted().read_all(), records(0, end))
    server.insist(raw.delete_records, "events", 0, end - 1)
    server.wait_until(lambda: not server.objects(), "the deletion of all objects")


def kill_at(trial, kills, **flags):
    server, end = evicted(trial, NO_DELAY, count=1, **flags), 1
    for kind, is_applied in kills:
        hold = server.hold(kind, is_applied)
        server.fill(8).wait_until(hold.reached.is_set, kind)
        server.kill()
        equal(server.bases()[0], end - 1)
        server.proxy.rule, end = proxy.forward, end + 8
        hold.released.set()
        server.start().wait_until_evicted()
    check_after_kills(server, end)


@case
def a_kill_after_each_step_of_an_upload_leaves_no_gap(trial):
    kill_at(trial, [(it, True) for it in (*PUTS, "GET rsm-manifest")])


@full_case
def a_kill_before_each_step_of_an_upload_leaves_no_gap(trial):
    kill_at(trial, [(it, False) for it in (*PUTS, "LIST")], durability="page-cache")


@full_case
def kills_at_random_moments_behind_a_faulty_proxy_leave_no_gap(trial):
    server = evicted(trial, NO_DELAY, count=1)
    server.proxy.rule = faulty = proxy.Faulty(seed=1, share=0.1)
    for _ in range(40):
        count = len(server.proxy.requests) + faulty.chance.randrange(25)
        server.fill(12)
        lib.wait_until(
            lambda count=count: len(server.proxy.requests) >= count or len(server.bases()) == 1,
            "requests",
            pause=0.001,
        )
        equal(server.restart().starts()[0], 0)
    check_after_kills(server, 481)


@full_case
def segments_that_a_crash_brings_back_are_evicted_again(trial):
    server = TieredServer(trial).start().create_tiered(configs=KEPT).fill(13).wait_until_uploaded()
    saved = {it: it.read_bytes() for it in server.folder("events").glob("*0[48].log")}
    server.evict().kill()
    for path, data in saved.items():
        path.write_bytes(data)
    server.start().check_evicted(13)


@full_case
def lost_answers_cut_bodies_and_throttling_are_retried(trial):
    server = evicted(trial, count=1)
    faults = (proxy.lose_response, proxy.cut_body, proxy.error(503, "SlowDown"))
    for number, fault in enumerate(faults):
        server.proxy.rule = proxy.first_of_each_kind(fault)
        server.fill(4).check_evicted(5 + 4 * number)


@full_case
def a_hanging_upload_holds_up_no_producer_no_other_topic_and_no_stop(trial):
    server = evicted(trial, count=1)
    hold = server.hold("PUT log", is_applied=False)
    server.fill(4).wait_until(hold.reached.is_set, "the upload")
    server.proxy.rule = proxy.forward
    server.fill(8).wait_for_rounds()
    equal(server.stop(), 0)
    server.start().check_evicted(13)


@full_case
def a_hanging_upload_is_repeated_after_its_deadline(trial):
    server = evicted(trial, count=1)
    hold = server.hold("PUT log", is_applied=False)
    server.fill(4).wait_until(hold.reached.is_set, "the upload")
    server.proxy.rule = proxy.forward
    server.check_evicted(5)


@case
def a_store_that_acknowledges_without_storing_costs_no_record(trial):
    server = evicted(trial, count=1)
    for number, kind in enumerate(PUTS):
        server.proxy.rule = proxy.only([kind], lambda _: proxy.encode(Response(200, [], b"")))
        server.fill(4).wait_for_requests(kind, 2)
        equal(server.bases()[0], 4 * number)
        server.proxy.rule = proxy.forward
        server.check_evicted(5 + 4 * number)
    server.wait_to_say("is missing")


@full_case
def uploads_go_on_when_the_file_of_keys_is_corrected(trial):
    server, file = TieredServer(trial), trial.work / "credentials"
    server.wrapper = [it for it in server.wrapper if not it.endswith((ACCESS_KEY, SECRET_KEY))]
    server.wrapper.append(f"AWS_SHARED_CREDENTIALS_FILE={file}")
    head = f"[default]\naws_access_key_id={ACCESS_KEY}\naws_secret_access_key="
    file.write_text(f"{head}outdated\n")
    server.start().create_tiered().fill(13).wait_to_say("SignatureDoesNotMatch")
    equal(server.bases(), [0, 4, 8, 12])
    file.write_text(f"{head}{SECRET_KEY}\n")
    server.check_evicted(13)


@case
def a_server_works_while_the_store_is_away_and_resets_no_consumer(trial):
    server = evicted(trial, attempts=1)
    server.proxy.rule = proxy.away
    server.restart().fill(8)
    settings = {"bootstrap.servers": server.address, "auto.offset.reset": "latest"}
    with closing(Consumer(reading.SETTINGS | settings)) as consumer:
        consumer.assign([TopicPartition("events", 0, 2)])
        server.wait_to_say("records in the bucket cannot be read")
        equal(server.fetch(2).error, fetching.KAFKA_STORAGE_ERROR)
        equal(server.ask(fetching.list_offset, "events", 0, 1).error, fetching.KAFKA_STORAGE_ERROR)
        assert server.fetch(12).records
        equal((server.starts(), server.bases()), ((0, 12), [12, 16, 20]))
        server.proxy.rule, found = proxy.forward, []
        while not (it := consumer.poll(lib.DEADLINE_S)).error():
            found.append((it.offset(), it.value()))
        equal((it.error().code(), found), (KafkaError._PARTITION_EOF, records(2, 21)))
    server.check_evicted(21)


@full_case
def a_start_without_the_bucket_forgets_nothing(trial):
    server = evicted(trial)
    server.flags["remote"] = None
    server.restart().fill(4)
    equal((server.fetch(0).error, server.starts()), (fetching.KAFKA_STORAGE_ERROR, (0, 12)))
    equal(server.stop(), 0)
    server.flags["remote"] = trial.url
    server.start().check_evicted(17)


@full_case
def an_upload_that_the_catalog_does_not_list_is_repeated_under_the_same_keys(trial):
    server = TieredServer(trial).start().create_tiered(configs=KEPT).fill(13).wait_until_uploaded()
    catalog = server.folder("events") / CATALOG
    server.wait_until(catalog.exists, "the catalog")
    server.kill()
    catalog.unlink()
    server.start().evict().check_evicted(13)


@case
def a_partition_that_no_client_uses_after_an_orderly_restart_is_uploaded(trial):
    server = TieredServer(trial)
    server.proxy.rule = proxy.away
    equal(server.start().create_tiered().fill(13).stop(), 0)
    server.proxy.rule = proxy.forward
    server.start().check_evicted(13)
