"""The rule for the start offsets that a share coordinator has stored."""

from dataclasses import dataclass


@dataclass(frozen=True)
class StoredStart:
    """One record of `__share_group_state`. Only a snapshot has a state epoch."""

    partition: int
    start: int
    state_epoch: int | None = None
    is_by_apache: bool = False


def lowerings(records):
    """Yields each record that lowers a start offset, with the offsets that it forgets, and whether
    it begins a new state epoch. The records are in the order of their log."""
    starts, epochs = {}, {}
    for record in records:
        known_epoch = epochs.get(record.partition, -1)
        is_new = record.state_epoch is not None and known_epoch < record.state_epoch
        if is_new:
            epochs[record.partition] = record.state_epoch
        if record.start < 0:
            continue
        if forgotten := range(record.start, starts.get(record.partition, 0)):
            yield record, forgotten, is_new
        starts[record.partition] = record.start


def lowered(records, cuts=()):
    """`cuts` has the partition and offset of each cut of a log. The share coordinator of Apache
    Kafka 4.3.1 also lowers a start offset when a repeated write comes late."""
    for record, forgotten, is_new_epoch in lowerings(records):
        follows_cut = is_new_epoch and (record.partition, record.start) in cuts
        if not (follows_cut or record.is_by_apache):
            yield f"lowered: {record} after the start offset {forgotten.stop}"
