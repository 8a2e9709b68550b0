"""A tiered server keeps its only readable copies, and neither its reports nor its advice mislead."""

from system.bucket import proxy
from system.bucket.case_tiered_disk import numbered
from system.bucket.case_tiered_settings import metric, monitored, wait_for_metric
from system.bucket.tiered import KEPT, TieredServer, evicted, records, time_of
from system.bucket.trial import flipped
from system.support import raw, record_batch
from system.support.cases import case, equal, full_case
from system.support.disks import small_disk

AGE = "remote_upload_lag_oldest_record_seconds"


@case
def a_segment_whose_object_cannot_be_read_stays_on_the_disk(trial):
    server = TieredServer(trial, attempts=1).start().create_tiered(configs=KEPT)
    server.fill(13).wait_until_uploaded()
    server.proxy.rule = proxy.only(["PROBE log"], proxy.error(403, "InvalidObjectState"))
    server.alter({"local.retention.bytes": 1})
    server.wait_to_say("segments stay on the disk")
    equal(server.bases(), [0, 4, 8, 12])
    server.proxy.rule = proxy.forward
    server.check_evicted(13)


@case
def one_corrupted_response_is_not_called_damage(trial):
    def corrupt(request):
        response = request.forward()
        return proxy.encode(response._replace(body=flipped(response.body, 7)))

    server = evicted(trial)
    kinds = ["GET log", "GET indexes", "GET rsm-manifest"]
    server.proxy.rule = proxy.only(kinds, proxy.first_of_each_kind(corrupt))
    equal(server.read_all(), records(0, 13))
    server.fill(4).wait_until_evicted()
    assert "has changed" not in server.said(0), server.said(0)


@case
def an_idle_partition_shows_the_age_of_its_records_and_uploads_them_after_segment_ms(trial):
    server = monitored(trial).start().create_tiered(configs=KEPT)
    equal(metric(server, AGE), 0)
    server.fill(1)
    server.wait_until(lambda: metric(server, AGE) >= 1, "a record that is a second old")
    equal(server.objects(), [])
    server.alter({"segment.ms": 1000})
    wait_for_metric(server, AGE, 0)
    equal(server.remote_bases(), [0])


@full_case
def a_full_disk_is_blamed_on_the_stalled_upload(trial):
    server = TieredServer(trial, attempts=1)
    server.proxy.rule, server.proxy.keeps_requests = proxy.away, False
    with small_disk(server, 48 << 20):
        server.start().create_tiered(configs={"internal.segment.bytes": 2 << 20})
        for number in range(2000):
            batch = record_batch.single(numbered(number), time_of(number))
            server.ask(raw.produce, "events", 0, batch)
            if number % 50 == 0 and "no space left for" in server.said(0):
                break
        server.wait_to_say("the upload to the bucket is stalled")
        assert "trim one to its end" not in server.said(0)
