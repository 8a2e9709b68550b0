"""Follow in the record browser: bursts, backlogs, and topics that change under the page."""

import shutil

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewPartitions

from system.clients.over_http.prefix_proxy import PrefixProxy
from system.clients.over_http.record_page import (
    FIRST_S,
    PHASE,
    Page,
    numbered,
    produce,
    values,
)
from system.support import lib

FULL = "Following: 200 records, newest first."
REPLACED = "The topic was deleted and created again. The list has started over."


class Follower(Page):
    def __init__(self, world, url, topic, **query):
        super().__init__(world, url, topic=topic, follow="true", **query)
        self.report = world.report
        self.browser.wait_for(f"{PHASE} === 'following'")

    def expect(self, what, wanted, status):
        """Waits until the page shows these values, from the top down, under this status."""
        try:
            lib.wait_until(lambda: (self.message(), self.values()) == (status, wanted), what)
        finally:
            self.report.equal(what, (self.message(), self.values()), (status, wanted))


def newest(end, count=200):
    return values(end - 1, end - 1 - count, -1)


def by_partition(records):
    """Each partition's records arrive together, whatever the server's order of fetches is."""
    return sorted(records, key=lambda record: record["partition"])


def grow(server, topic, partitions):
    server.kafka.answer(server.kafka.admin.create_partitions([NewPartitions(topic, partitions)]))


def trim(server, topic, offset):
    server.kafka.answer(server.kafka.admin.delete_records([TopicPartition(topic, 0, offset)]))


def recreate(server, topic, partitions):
    server.kafka.delete(topic)
    server.create(topic, partitions)


def check_the_browser_follows_a_burst(world):
    server, report = world.server, world.report
    server.create("burst", 7)
    page = Follower(world, server.url, "burst")
    produce(server, "burst", by_partition(numbered(230, partitions=7)))
    page.expect("a burst", newest(230), f"{FULL} Left out: 30 older records.")
    grow(server, "burst", 9)
    produce(server, "burst", by_partition(numbered(230, 500, partitions=9)))
    page.expect("added partitions", newest(500), f"{FULL} Left out: 300 older records.")
    report.equal("their options", world.browser.text("#partition").split(), ["All", *"012345678"])
    report.equal("the older page has the dropped rows", page.click("#older"), newest(300, 50))

    server.create("tied", 2)
    produce(server, "tied", [{"partition": 0, "timestamp": FIRST_S * 1000}] * 300)
    page = Follower(world, server.url, "tied")
    tied = (it | {"timestamp": (FIRST_S + 1) * 1000} for it in numbered(500))
    produce(server, "tied", by_partition(tied))
    page.expect("equal timestamps", newest(500), f"{FULL} Left out: up to 600 older records.")
    report.equal("equal timestamps without Follow", page.go("topic=tied"), newest(500, 50))
    report.equal("errors in the browser", world.browser.errors, [])


def check_the_browser_follows_after_an_outage(world):
    server = world.server
    server.create("live", 2)
    produce(server, "live", numbered(3))
    with PrefixProxy(server.rest_port) as proxy:
        page = Follower(world, proxy.url, "live")
        with proxy.outage():
            grow(server, "live", 3)
            produce(server, "live", numbered(3, 600, partitions=3))
        page.expect("a backlog", newest(600), f"{FULL} Left out: 400 older records.")
        with proxy.outage():
            produce(server, "live", numbered(600, 700, partitions=1))
            trim(server, "live", 251)
        rows = newest(700, 50) + newest(600, 150)
        deleted = "Deleted before they were read: up to 50 records."
        page.expect("a trim", rows, f"{FULL} Left out: 450 older records. {deleted}")

        # The page measures its backlog after 1 MiB, and Chromium may hand it 2 MiB more at once.
        padding = {"headers": {"padding": "x" * 3_000}}
        server.create("flood", 2)
        page = Follower(world, proxy.url, "flood")
        with proxy.outage():
            produce(server, "flood", (it | padding for it in numbered(2_000)))
        skipped = f"{FULL} Left out: up to 1,800 older records."
        page.expect("a large backlog is skipped", newest(2_000), skipped)
        page = Follower(world, proxy.url, "flood", key="k7")
        with proxy.outage():
            produce(server, "flood", (it | padding for it in numbered(2_000, 4_000)))
        searched = "Following: 100 matching records among 4,000 searched, newest first."
        page.expect("a search skips nothing", values(3_967, 0, -40), searched)


def check_the_browser_follows_after_a_restart(world):
    server, copy = world.server, world.work / "before-the-restart"
    server.create("restored")
    produce(server, "restored", numbered(3, partitions=1))
    with PrefixProxy(server.rest_port) as proxy:
        page = Follower(world, proxy.url, "restored")
        server.kill()
        shutil.copytree(server.data, copy)
        server.launch().wait_until_ready()
        produce(server, "restored", numbered(3, 6, partitions=1))
        page.expect("a crash", newest(6, 6), "Following: 6 records, newest first.")
        with proxy.outage():
            server.kill()
            shutil.rmtree(server.data)
            copy.rename(server.data)
            server.launch().wait_until_ready()
            produce(server, "restored", numbered(10, 15, partitions=1))
        lost = "Partition 0 has lost its newest records. The list has started over."
        status = f"{lost} Following: 8 records, newest first."
        page.expect("a log that was cut and has grown", newest(15, 5) + newest(3, 3), status)


def check_the_browser_follows_a_new_topic(world):
    server, report, browser = world.server, world.report, world.browser
    server.create("anew", 2)
    produce(server, "anew", numbered(10))
    with PrefixProxy(server.rest_port) as proxy:
        page = Follower(world, proxy.url, "anew", record="0-0")
        page.details()
        for what, first, count, partitions in (("longer", 100, 60, 2), ("shorter", 200, 2, 1)):
            with proxy.outage():
                recreate(server, "anew", partitions)
                produce(server, "anew", numbered(first, first + count, partitions=partitions))
            status = f"{REPLACED} Following: {count} records, newest first."
            page.expect(f"a {what} successor", newest(first + count, count), status)
        report.equal("the old details are closed", browser.text("#details:not([hidden])"), "")

        server.kafka.delete("anew")
        waiting = "The topic was deleted. Waiting for a new topic of this name…"
        page.expect("a deletion", newest(202, 2), waiting)
        server.create("anew", 2)
        produce(server, "anew", numbered(300, 360))
        status = f"{REPLACED} Following: 60 records, newest first."
        page.expect("the successor of a deleted topic", newest(360, 60), status)

        page.go("topic=anew")
        recreate(server, "anew", 2)
        produce(server, "anew", numbered(400, 480))
        page.click("#rows tr")
        error = browser.wait_for("document.querySelector('#fields .bad')?.innerText")
        report.equal("the details of an old row", error, "The topic was deleted and created again.")
        page.click("#close")
        page.click("#older")
        page.expect("the older page", newest(480, 50), f"{REPLACED} 50 records, newest first.")
    report.equal("errors in the browser", browser.errors, [])
