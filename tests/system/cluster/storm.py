"""More short-lived producers than a partition remembers."""

import itertools
import time

from system.cluster.admin import checked, patiently
from system.support import raw, record_batch
from system.support.protocol import Codec

# A little more than uringlog's `PRODUCERS_MAX`.
PRODUCERS = 101_000
IN_FLIGHT = 500
# The controller gives out none of these ids.
FIRST_ID = 1 << 40
# Beyond `producer.id.expiration.ms`, so that a leader has to make room for further producers.
AGE_MS = 2 * 86_400_000
VERSION = 8


def send(admin, topic):
    """Each producer writes one batch to partition 0."""
    ids, written_at = itertools.count(FIRST_ID), int(time.time() * 1000) - AGE_MS
    request, response = Codec("ProduceRequest", VERSION), Codec("ProduceResponse", VERSION)
    data = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": b""}]}]
    fields = {"Acks": 1, "TimeoutMs": 20_000, "TopicData": data}
    # The records are the request's last field, so the rest is encoded once.
    head = request.write_struct(request.spec["fields"], fields).removesuffix(raw.blob(b""))

    def send_some():
        connection = raw.Connection(admin.address(admin.partitions(topic)[0].leader), 30)
        for producer in itertools.islice(ids, IN_FLIGHT):
            batch = record_batch.single(b"", written_at, producer, 0, 0)
            connection.send(request.spec["apiKey"], VERSION, head + raw.blob(batch))
        last = [connection.receive() for _ in range(IN_FLIGHT)][-1]
        answer = response.read_struct(response.spec["fields"], last)
        return checked(answer.Responses[0].PartitionResponses[0]).BaseOffset

    while patiently(send_some) < PRODUCERS:
        pass
