"""One flipped bit in a batch's leader epoch, which no checksum covers."""

from system.cluster.cases import case
from system.support import lib

# A fetch has room for one such batch, so the damaged one is the last of its response.
VALUE = b"v" * 600_000
BATCHES = 5
EPOCH_LAST_BYTE_AT = 15


@case(quick=True)
def a_follower_gets_past_a_flipped_epoch_and_says_so_once(cluster):
    leader, admin = cluster.join(), cluster.admin
    topic = cluster.topic([[leader.id]], {"min.insync.replicas": 1})
    for _ in range(BATCHES):
        admin.produce(topic, 0, [VALUE])
    leader.stop()
    (segment,) = leader.folder(topic).glob("*.log")
    damaged = bytearray(segment.read_bytes())
    damaged[2 * len(damaged) // BATCHES + EPOCH_LAST_BYTE_AT] ^= 1
    segment.write_bytes(damaged)
    leader.start()
    follower = cluster.join()
    admin.reassign(topic, [[leader.id, follower.id]])

    def is_decided():
        is_in_sync = follower.id in admin.partitions(topic)[0].isr
        return is_in_sync or "lacks committed records" in follower.said()

    lib.wait_until(is_decided, "the follower to catch up")
    assert "lacks committed records" not in follower.said()
    assert follower.said().count("carries leader epoch 1") == 1
    follower.stop()
    assert (follower.folder(topic) / segment.name).read_bytes() == damaged
    epochs = (follower.folder(topic) / "leader-epoch-checkpoint").read_text().splitlines()
    assert epochs[2:] == ["0 0"]
