"""What a gateway's clients do in one day. None of them says goodbye."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from system.support import fetching, lib, raw, record_batch
from system.support.cases import equal

PRODUCERS, TRANSACTIONAL_IDS, GROUPS = 4000, 20, 40
SLOW_UPLOADS, SLOW_BYTES, SLOW_BYTES_PER_SECOND = 12, 300_000, 100_000
ARCHIVED_BYTES = 500_000


def an_hour_ago_ms():
    """Days pass in seconds here, so records are dated back to keep their producers from counting
    as active."""
    return int(time.time() - 3600) * 1000


def until_accepted(connection, request, *arguments):
    """Repeats a request while it gets an error, and returns the rest of the answer."""
    errors = set()

    def attempt():
        answer = request(connection, *arguments)
        answer = answer if isinstance(answer, tuple) else (answer,)
        errors.add(answer[0])
        return answer[0] == 0 and answer

    try:
        return lib.wait_until(attempt, f"{request.__name__} to succeed")[1:]
    except TimeoutError as failure:
        raise AssertionError(f"{request.__name__} got the errors {errors}") from failure


def short_lived_producers(server):
    with closing(raw.Connection(server.address)) as connection:
        for _ in range(PRODUCERS):
            producer = until_accepted(connection, raw.init_producer, None)
            batch = record_batch.single(b"too hot" * 20, an_hour_ago_ms(), *producer, 0)
            until_accepted(connection, raw.produce, "alarms", 0, batch)


def short_lived_transactions(server, day):
    """Every other transaction is abandoned, and times out."""
    with closing(raw.Connection(server.address)) as connection:
        for number in range(TRANSACTIONAL_IDS):
            name = f"job-{day}-{number}"
            lib.wait_until(lambda name=name: raw.coordinator(connection, name, 1), "a coordinator")
            producer = until_accepted(connection, raw.init_producer, name, 5000)
            until_accepted(connection, raw.add_partition, name, *producer, "events", 0)
            batch = record_batch.single(b"job", an_hour_ago_ms(), *producer, 0, True)
            until_accepted(connection, raw.produce, "events", 0, batch, name)
            if number % 2:
                until_accepted(connection, raw.end_transaction, name, *producer, True)


def short_lived_groups(server, day):
    for number in range(GROUPS):
        with closing(raw.Connection(server.address)) as connection:
            # Retention overtakes one group of each day, which the log has to name.
            join_and_commit(connection, f"reader-{day}-{number}", "settings" if number else "alarms")


def join_and_commit(connection, group, topic):
    def join():
        joined = raw.join(connection, group, session=1000)
        return joined.error == 0 and joined

    lib.wait_until(lambda: raw.coordinator(connection, group), "a coordinator")
    until_accepted(connection, raw.commit, group, topic, 0)
    joined = lib.wait_until(join, f"{group} to be joined")
    raw.sync(connection, group, joined, [(joined.member, topic.encode())])


class SlowSocket:
    """Sends at the rate of a slow link. A link that `breaks` does so in the middle of a request."""

    def __init__(self, socket, breaks):
        self.socket, self.breaks = socket, breaks
        self.recv, self.close = socket.recv, socket.close

    def sendall(self, data):
        step = SLOW_BYTES_PER_SECOND // 10
        for start in range(0, len(data), step):
            if self.breaks and start > len(data) // 2:
                raise BrokenPipeError
            self.socket.sendall(data[start : start + step])
            time.sleep(0.1)


def upload_slowly(server, breaks):
    batch = record_batch.single(os.urandom(SLOW_BYTES), an_hour_ago_ms())
    with closing(raw.Connection(server.address)) as connection:
        connection.socket = SlowSocket(connection.socket, breaks)
        try:
            until_accepted(connection, raw.produce, "events", 0, batch)
        except BrokenPipeError:
            assert breaks, "the server has closed a slow connection"


def visit(server, day):
    """Runs the day's clients side by side. All of them must be served."""
    with ThreadPoolExecutor(SLOW_UPLOADS + 3) as pool:
        jobs = [pool.submit(upload_slowly, server, it % 4 == 0) for it in range(SLOW_UPLOADS)]
        jobs.append(pool.submit(short_lived_producers, server))
        jobs.append(pool.submit(short_lived_transactions, server, day))
        jobs.append(pool.submit(short_lived_groups, server, day))
        for job in jobs:
            job.result()


def archive(server, batches_max):
    """Writes to the tiered topic. Returns whether a full disk has ended that."""
    batch = record_batch.single(os.urandom(ARCHIVED_BYTES), an_hour_ago_ms())
    with closing(raw.Connection(server.address)) as connection:
        for _ in range(batches_max):
            error = raw.produce(connection, "archive", 0, batch)[0]
            if error:
                equal(error, fetching.KAFKA_STORAGE_ERROR)
                return True
    return False
