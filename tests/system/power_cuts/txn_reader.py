"""A partition with transactions, as it is stored and as a `read_committed` consumer sees it."""

from collections import defaultdict, namedtuple
from dataclasses import dataclass, field

from system.power_cuts import protocol

COMMIT_KEY = b"\0\0\0\1"

Marker = namedtuple("Marker", "offset commits")


@dataclass
class View:
    end: int
    # The last stable offset.
    stable: int
    # By offset: what the consumer gets, all records, and the marker that ends each of those.
    visible: dict
    records: dict = field(default_factory=dict)
    endings: dict = field(default_factory=dict)
    markers: set = field(default_factory=set)
    # By producer id: the offsets that no marker follows, and the last epoch.
    open: dict = field(default_factory=lambda: defaultdict(list))
    epochs: dict = field(default_factory=dict)

    def add(self, batch):
        if batch.is_marker:
            self.markers.add(batch.base)
            for offset in self.open.pop(batch.producer, []):
                self.endings[offset] = Marker(batch.base, commits(batch))
        elif batch.records:
            self.records |= batch.records
            self.open[batch.producer] += batch.records
        self.epochs[batch.producer] = batch.epoch

    def missing(self):
        return set(range(self.end)) - self.records.keys() - self.markers

    def records_end(self):
        """Markers behind this may have been written after the cut."""
        return max(self.records, default=-1) + 1


def commits(marker):
    return marker.records[marker.base].key == COMMIT_KEY


def delivered(fetched):
    """A consumer drops a producer's records from where the answer says, up to its next abort."""
    aborted, dropping = set(fetched.aborted), set()
    for batch in fetched.batches:
        begun = {(producer, first) for producer, first in aborted if first < batch.end}
        aborted -= begun
        dropping |= {producer for producer, _ in begun}
        if batch.is_marker and not commits(batch):
            dropping.discard(batch.producer)
        elif not batch.is_marker and batch.producer not in dropping:
            yield from batch.records.items()


def read_committed(client, place):
    """The last stable offset, and the records that a consumer gets."""
    start = client.offset(place, protocol.EARLIEST)
    stable = client.fetch(place, start, protocol.READ_COMMITTED).stable
    # A consumer that has caught up keeps asking.
    answers = [client.fetch(place, max(start, stable), protocol.READ_COMMITTED)]
    answers += client.fetches(place, range(start, stable), protocol.READ_COMMITTED)
    return stable, dict(it for fetched in answers for it in delivered(fetched))


def read(client, place):
    view = View(client.offset(place, protocol.LATEST), *read_committed(client, place))
    for fetched in client.fetches(place, range(client.offset(place, protocol.EARLIEST), view.end)):
        for batch in fetched.batches:
            view.add(batch)
    return view
