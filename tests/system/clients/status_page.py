"""The status page in Chromium, and `top`, beside librdkafka consumers that lag for each cause.

Groups that keep up, catch up, or read past an open transaction must get no cause. The page is
opened when the causes have had time to show. Screenshots are left in the work directory.
"""

import argparse
import json
import threading
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from system.support import lib, server
from system.support.browser import Browser

ODD = '<img src=x onerror="document.title=1"> & #1+出'
KIP_848 = {"group.protocol": "consumer"}
BACKLOG = 20_000
UNWATCHED_S = 20
# By group: topic, cause, and how its member behaves.
GROUPS = {
    "keeps-up": ("clicks", None, {}),
    "catches-up": ("archive", None, {"pause_s": 0.005}),
    "uncommitted": ("payments", None, {"settings": {"isolation.level": "read_uncommitted"}}),
    "slow": ("clicks", "slow_consumer", {"pause_s": 0.1}),
    "slow-848": ("clicks", "slow_consumer", {"pause_s": 0.1, "settings": KIP_848}),
    "paused": ("clicks", "stalled_partition", {"paused": 1}),
    "paused-848": ("clicks", "stalled_partition", {"paused": 1, "settings": KIP_848}),
    "committed": ("payments", "open_transaction", {}),
    "committed-848": ("payments", "open_transaction", {"settings": KIP_848}),
    ODD: ("clicks", "no_members", None),
}
LABELS = {
    "no_members": "no members",
    "stalled_partition": "stalled partition",
    "slow_consumer": "consumer too slow",
    "open_transaction": "open transaction",
}


def consume(client, group, is_over, pause_s=0, paused=None, settings=()):
    topic = GROUPS[group][0]
    consumer = Consumer(
        {**client, "group.id": group, "auto.offset.reset": "earliest", **dict(settings)}
    )
    consumer.subscribe([topic])
    while not is_over.wait(pause_s):
        record = consumer.poll(0.2)
        if record is not None and record.partition() == paused:
            consumer.pause([TopicPartition(topic, paused)])
    consumer.close()


def produce(producer, is_over):
    while not is_over.wait(0.05):
        for partition in range(3):
            producer.produce("clicks", b"click", partition=partition)
        producer.produce("payments", b"payment")
        producer.poll(0)


def set_up(client, is_over):
    """The threads of all clients, and the producer whose transaction stays open."""
    admin = AdminClient(client)
    topics = [NewTopic("clicks", 3), NewTopic("payments", 1), NewTopic("archive", 1)]
    for created in admin.create_topics(topics).values():
        created.result()
    producer = Producer(client)
    for _ in range(BACKLOG):
        producer.produce("archive", b"old")
    producer.flush()
    holder = Producer({**client, "transactional.id": "billing", "transaction.timeout.ms": 600_000})
    holder.init_transactions()
    for commits in (True, False):
        holder.begin_transaction()
        holder.produce("payments", b"in a transaction")
        holder.flush()
        if commits:
            holder.commit_transaction()
    gone = Consumer({**client, "group.id": ODD})
    gone.commit(offsets=[TopicPartition("clicks", 0, 0)], asynchronous=False)
    gone.close()
    threads = [threading.Thread(target=produce, args=(producer, is_over))]
    for group, (_, _, how) in GROUPS.items():
        if how is not None:
            arguments = (client, group, is_over)
            threads.append(threading.Thread(target=consume, args=arguments, kwargs=how))
    for thread in threads:
        thread.start()
    return threads, holder


def link(group):
    return "#" + urllib.parse.urlencode({"group": group})


def check_causes(report, browser):
    """No look shows a wrong cause, and in the end all have theirs."""
    wanted = {group: cause for group, (_, cause, _) in GROUPS.items()}

    def look():
        status = browser.evaluate("fetch('status').then((it) => it.json())")
        causes = {it["group"]: it["cause"] for it in status["groups"]}
        wrong = {group: it for group, it in causes.items() if it not in (None, wanted[group])}
        report.equal("wrong causes", wrong, {})
        return wrong or causes == wanted

    lib.wait_until(look, "every cause")


def check_page(report, browser, page, work):
    verdict = browser.wait_for("document.querySelector('#verdict p')?.parentNode.innerText")
    report.check("the first look is not just healthy", "Healthy" not in verdict, verdict)
    check_causes(report, browser)

    def opened(group):
        name = json.dumps(f"Group {group}")
        browser.wait_for(f"document.querySelector('#group:not([hidden]) h2')?.innerText === {name}")
        return browser.text("#group")

    browser.click(f"#groups a[href='{link('paused-848')}']")
    text = opened("paused-848")
    for part in ("Likely cause: stalled partition", "in clicks-1;", "rising", "seconds ago"):
        report.check(f"a click shows {part!r}", part in text, text)
    report.check("and the member", "rdkafka at " in browser.text("#group-members"))
    browser.press("Escape")
    report.check("Escape closes it", browser.evaluate("document.querySelector('#group').hidden"))
    browser.press("Enter")
    report.check("Enter opens it again", "in clicks-1;" in opened("paused-848"))
    browser.evaluate(f"location.hash = {json.dumps(link(ODD))}")
    report.check("a name stays text", "Likely cause: no members" in opened(ODD))
    report.equal("and is no markup", browser.evaluate("document.images.length"), 0)
    browser.open(page + link("committed"))
    text = opened("committed")
    for part in ("Transaction billing, open for", "uringlog transaction abort billing"):
        report.check(f"a link shows {part!r}", part in text, text)
    for width in (1366, 390):
        for scheme in ("light", "dark"):
            browser.resize(width, 1400, scheme)
            browser.screenshot(work / f"page-{width}-{scheme}.png")
        fits = "document.documentElement.scrollWidth <= innerWidth"
        report.check(f"the page fits {width} px", browser.evaluate(fits))
    browser.click("#match")
    browser.type("catches-up")
    browser.wait_for("document.querySelectorAll('#partitions tr').length === 1")
    report.check("a search finds a group's partitions", "archive-0" in browser.text("#partitions"))
    report.check("counts", "3 topics with 5 partitions" in browser.text("#identity"))
    report.equal("errors in the browser", browser.errors, [])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--work", type=Path, required=True)
    parser.add_argument("--engine", default="uring")
    parser.add_argument("--durability", default="device")
    parser.add_argument("--records", help="has no effect here")
    arguments = parser.parse_args()
    report, is_over, threads = lib.Report("status-page"), threading.Event(), []
    # `top` looks for this port at the broker's address, and so has to do with Kafka's protocol.
    http = f"127.0.0.2:{lib.free_port(1)}"
    settings = [
        f"uringlog.http={http}",
        "group.initial.rebalance.delay.ms=0",
        "offsets.topic.num.partitions=2",
        "transaction.state.log.num.partitions=2",
    ]
    origin = (arguments.binary, arguments.engine, arguments.durability)
    broker = server.Broker(arguments.work / "server", *origin, 2, settings)

    def command(*words):
        return lib.run([arguments.binary, *words, "--bootstrap", broker.bootstrap]).stdout.decode()

    try:
        broker.start()
        client = {"bootstrap.servers": broker.bootstrap, "log_level": 0}
        threads, holder = set_up(client, is_over)
        began = time.monotonic()
        with Browser() as browser, ThreadPoolExecutor(len(GROUPS)) as pool:
            time.sleep(max(0, began + UNWATCHED_S / 2 - time.monotonic()))
            watched = ("keeps-up", "slow", "paused", "committed", ODD)
            views = {group: pool.submit(command, "top", "--group", group) for group in watched}
            time.sleep(UNWATCHED_S / 2)
            browser.open(f"http://{http}/")
            check_page(report, browser, f"http://{http}/", arguments.work)
            report.check("the port", broker.bootstrap in browser.text("footer"))
            for group, view in views.items():
                text, label = view.result(), LABELS.get(GROUPS[group][1])
                is_right = f"likely cause: {label}" in text if label else "likely" not in text
                report.check(f"top by Kafka's protocol: {group}", "LAG" in text and is_right, text)
        for words in (("top", "--http", http, "--group"), ("group", "describe")):
            text = command(*words, "committed-848")
            is_right = "LAST-STABLE" in text and "uringlog transaction abort billing" in text
            report.check(f"{words} names the transaction", is_right, text)
        holder.abort_transaction()
    finally:
        is_over.set()
        for thread in threads:
            thread.join()
        broker.kill()
    return report.finish()


if __name__ == "__main__":
    lib.main(main)
