"""A store that throttles, fails or answers in pieces."""

from collections import Counter

from system.bucket import proxy
from system.bucket.source import equal
from system.bucket.trial import FIRST, case

SLOW_DOWN = proxy.error(503, "SlowDown")


@case
def each_kind_of_request_is_retried(trial):
    source, values = trial.source(), FIRST
    trial.backup(source)
    for number, fault in enumerate((SLOW_DOWN, proxy.cut_body, proxy.lose_response), 2):
        values = [*values, b"%d" % number]
        source.append(values[-1])
        equal(trial.backup(source, rule=proxy.first_of_each_kind(fault))["warnings"], [])
        equal(trial.restore(rule=proxy.first_of_each_kind(fault)).stored(), values)
        trial.has_only({number: values})


@case
def a_lasting_failure_leaves_the_previous_backup(trial):
    source = trial.source()
    trial.backup(source)
    source.append(b"third")
    trial.environment["AWS_MAX_ATTEMPTS"] = "2"
    before = trial.objects()
    for kind in ("LIST", "GET lists", "PUT data", "PUT lists"):
        run = trial.try_backup(source, rule=proxy.only([kind], SLOW_DOWN)).ends(1, "SlowDown")
        assert "--accept-loss" not in run.said, run.said
        equal(max(Counter(repr(it) for it in run.requests if it.kind == kind).values()), 2)
        equal(before.items() - trial.objects().items(), set())
    equal(trial.restore().stored(), FIRST)
    # An object that cannot be fetched now is not damaged, so no restore may leave it out.
    for fault in (SLOW_DOWN, proxy.cut_body):
        trial.restore_fails(options=["--allow-damage"], rule=proxy.only(["GET data"], fault))
    trial.backup(source)
    trial.has_only({2: [*FIRST, b"third"]})


@case
def a_list_whose_responses_are_all_lost_keeps_its_objects(trial):
    source = trial.source()
    trial.backup(source)
    source.append(b"third")
    trial.environment["AWS_MAX_ATTEMPTS"] = "2"
    trial.try_backup(source, rule=proxy.only(["PUT lists"], proxy.lose_response)).ends(1)
    trial.has_only({1: FIRST, 2: [*FIRST, b"third"]})


@case
def a_list_that_cannot_be_deleted_keeps_its_objects(trial):
    source = trial.source()
    trial.backup(source)
    source.append(b"third")
    rule = proxy.only(["DELETE lists"], proxy.error(403, "AccessDenied"))
    trial.try_backup(source, rule=rule).ends(0, "warning", "AccessDenied")
    trial.has_only({1: FIRST, 2: [*FIRST, b"third"]})


@case
def listings_are_read_to_their_last_page(trial):
    source, rule = trial.source(), proxy.only(["LIST"], proxy.small_page)
    for number in range(3):
        source.append(b"%d" % number, day=number)
        trial.backup(source, "--keep", 3)
    values = [*FIRST, b"0", b"1", b"2"]
    equal(trial.restore(rule=rule).stored(), values)
    run = trial.try_backup(source, "--keep", 1, rule=rule)
    equal(run.json()["copied_bytes"], 0)
    assert any("continuation-token" in it.query for it in run.requests), run.requests
    trial.has_only({4: values})
