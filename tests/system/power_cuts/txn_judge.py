"""Fences the transactional ids, and holds what consumers get against the ledger.

In the page-cache mode every log loses its unsynced records on its own, the coordinator's too. A
transaction may then be torn or hang, and one that lost its marker takes the producer's next.
"""

from system.power_cuts import txn_protocol, txn_reader
from system.power_cuts.ledger import LEDGER, PLACES
from system.support.history import (
    ABORTED,
    COMMITTED,
    UNKNOWN,
    Lost,
    Write,
    expect,
    out_of_bounds,
    require,
    wrong_gaps,
    wrong_outcome,
    wrong_records,
)


def judge(client, case, claims):
    """Raises `Wrong`, or gives the views by place and what the image has exercised. `claims` is
    called after the reads."""
    ledger, seen = case.history.ledger, set()
    if LEDGER not in client.topics():
        if ledger.created.promised(case.moment):
            raise Lost(f"the topic {LEDGER} is gone")
        return {}, seen
    early = {place: txn_reader.read(client, place) for place in PLACES}
    if any(it.open for it in early.values()):
        seen.add("an open transaction")
    producers = [txn_protocol.fence(client, name) for name in ledger.producers]
    if case.setup.mode != "device":
        seen.update(abort_hanging(client))
    views = {place: txn_reader.read(client, place) for place in PLACES}
    seen.update(compare(early, views, case, claims()))
    for producer in producers:
        check_epoch(producer, case)
    return views, seen


def abort_hanging(client):
    for place in PLACES:
        view = txn_reader.read(client, place)
        check_reader(place, view)
        for producer in view.open:
            txn_protocol.abort_hanging(client, place, producer, view.epochs[producer])
            yield "an unsynced transaction hanging"


def compare(early, views, case, claims):
    """`early` has the views from before the ids were fenced."""
    shown = {(place, it.key) for place, view in views.items() for it in view.visible.values()}
    for transaction in case.history.ledger.transactions:
        yield from check_outcome(transaction, shown, case)
    for place, view in views.items():
        check_reader(place, view)
        expect(view.stable == view.end, f"{place}: a transaction hangs at {view.stable}")
        is_kept = early[place].visible.items() <= view.visible.items()
        expect(is_kept, f"{place}: a consumer got records that were aborted later")
        check_gaps(place, view, case, claims)
        check_records(place, view, case.history.ledger)
        check_markers(place, view, case)


def check_outcome(transaction, shown, case):
    commit, may_tear = transaction.commit, case.setup.mode != "device"
    outcome = UNKNOWN if commit.asked(case.moment) else ABORTED
    if commit.promised(case.moment):
        outcome, may_tear = COMMITTED, False
    torn = list(wrong_outcome("a transaction", outcome, [it in shown for it in transaction.records]))
    if not may_tear:
        require(torn)
    if torn:
        yield "an unsynced abort visible" if outcome == ABORTED else "an unsynced commit torn"
    elif outcome == UNKNOWN and not may_tear:
        yield "an undecided commit"


def check_reader(place, view):
    """The last stable offset and the index of aborted transactions agree with the markers."""
    stable = min((it[0] for it in view.open.values()), default=view.end)
    expect(view.stable == stable, f"{place} is stable up to {view.stable} instead of {stable}")
    due = {at: view.records[at] for at, it in view.endings.items() if it.commits and at < stable}
    wrong = sorted(at for at, _ in due.items() ^ view.visible.items())
    expect(not wrong, f"{place}: consumers and markers disagree on the offsets {wrong}")


def check_gaps(place, view, case, claims):
    ledger = case.history.ledger
    synced = max(ledger.ends[place].promised(case.moment), claims.recovery_points.get(place, 0))
    require(out_of_bounds(f"the end of {place}", view.end, synced))
    missing = view.missing() - ledger.gaps.get(place, set())
    whole_end = view.end if case.setup.mode == "device" else synced
    require(wrong_gaps(place, missing, whole_end, claims.gaps[place] | {0}))
    # New markers can make up for the length of a log that has lost records.
    for (its_place, _), offset in ledger.offsets.items():
        if its_place == place and offset < synced and offset not in view.records:
            raise Lost(f"{place} has a marker in place of the record at {offset}")


def check_records(place, view, ledger):
    sent = {key: record for it in ledger.transactions for key, record in it.records.items()}
    here = [key for key in sent if key[0] == place]
    writes = [Write(place, sent[it], offset=ledger.offsets.get(it)) for it in here]
    require(wrong_records(place, view.records, writes))


def check_markers(place, view, case):
    """Where a transaction's own marker has survived, it says what the producer decided."""
    ledger, missing = case.history.ledger, view.missing()
    commits = {key: it.commit for it in ledger.transactions for key in it.records}
    old_end = max(view.records_end(), ledger.ends[place].promised(case.moment))
    for offset, marker in view.endings.items():
        if marker.offset < old_end and missing.isdisjoint(range(offset, marker.offset)):
            commit = commits[place, view.records[offset].key]
            if not commit.answered <= marker.commits <= commit.asked(case.moment):
                raise Lost(f"{place}: the marker at {marker.offset} reverses the decision")


def check_epoch(producer, case):
    promised = case.history.ledger.producers[producer.name].promised(case.moment)
    if promised[0] >= 0 and (producer.id != promised[0] or producer.epoch <= promised[1]):
        raise Lost(f"{producer} does not fence the id and epoch {promised}")
