"""A store that throttles, fails or answers in pieces."""

import itertools
import re
from collections import Counter

from system.bucket import proxy
from system.bucket.trial import FIRST
from system.support.cases import case, equal, full_case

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
    trial.has_only({3: [*FIRST, b"third"]})


@full_case
def a_list_whose_responses_are_all_lost_keeps_its_objects(trial):
    source = trial.source()
    trial.backup(source)
    source.append(b"third")
    trial.environment["AWS_MAX_ATTEMPTS"] = "2"
    trial.try_backup(source, rule=proxy.only(["PUT lists"], proxy.lose_response)).ends(1)
    trial.restore()
    # The failed run has left its claim, which the next run deletes.
    trial.backup(source, "--keep", 3)
    trial.has_only({1: FIRST, 2: [*FIRST, b"third"], 3: [*FIRST, b"third"]})


@full_case
def a_list_that_cannot_be_deleted_keeps_its_objects(trial):
    source = trial.source()
    trial.backup(source)
    source.append(b"third")
    rule = proxy.only(["DELETE lists"], proxy.error(403, "AccessDenied"))
    trial.try_backup(source, rule=rule).ends(0, "warning", "AccessDenied")
    trial.has_only({1: FIRST, 2: [*FIRST, b"third"]})


@full_case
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


class Omission:
    """Leaves a list out of one listing, after `skips` listings have shown it."""

    def __init__(self, number, skips):
        self.entry = rb"<Contents>\s*<Key>[^<]*%010d\.json\.zst</Key>.*?</Contents>" % number
        self.skips = skips

    def __call__(self, request):
        response = request.forward()
        body, count = re.subn(self.entry, b"", response.body, flags=re.DOTALL)
        self.skips -= count
        return proxy.encode(response._replace(body=body) if self.skips == -1 else response)


def check_omissions(trial, keep, age):
    """Omits the list that is `age` backups before the newest from each listing of a run in turn."""
    source, values = trial.source(), [FIRST]

    def back_up(rule=proxy.forward):
        values.append([*values[-1], b"%d" % len(values)])
        source.append(values[-1][-1])
        equal(trial.backup(source, "--keep", keep, rule=rule)["backup"], len(values) - 1)

    back_up()
    back_up()
    for skips in itertools.count():
        omission = Omission(len(values) - 1 - age, skips)
        back_up(proxy.only(["LIST"], omission))
        if omission.skips >= 0:
            assert skips, "no listing had the list"
            return
        trial.has_only(dict(list(enumerate(values))[1:][-keep:]))


@case
def one_listing_omits_the_only_list(trial):
    check_omissions(trial, keep=1, age=0)


@full_case
def one_listing_omits_the_newest_list(trial):
    check_omissions(trial, keep=2, age=0)


@full_case
def one_listing_omits_an_older_list(trial):
    check_omissions(trial, keep=3, age=1)
