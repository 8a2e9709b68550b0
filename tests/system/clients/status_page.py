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

ODD = '<img src=x onerror="document.title=1"> & #1+出  `it\'s`'
KIP_848 = {"group.protocol": "consumer"}
MANUAL_COMMITS = {"enable.auto.commit": False}
BACKLOG = 20_000
ORDERS = 10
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
    # It is stuck on a record of orders-0. The other partitions have more records and no commit.
    "stuck": ("orders", "stalled_partition", {"stuck": True, "settings": MANUAL_COMMITS}),
    ODD: ("clicks", "no_members", None),
}
LABELS = {
    "no_members": "no members",
    "stalled_partition": "stalled partition",
    "slow_consumer": "consumer too slow",
    "open_transaction": "open transaction",
}


def consume(client, group, is_over, pause_s=0, paused=None, stuck=False, settings=()):
    topic = GROUPS[group][0]
    consumer = Consumer(
        {**client, "group.id": group, "auto.offset.reset": "earliest", **dict(settings)}
    )
    consumer.subscribe([topic])
    while not is_over.wait(pause_s):
        record = consumer.poll(0.2)
        if record is not None and record.partition() == paused:
            consumer.pause([TopicPartition(topic, paused)])
        if record is not None and stuck:
            consumer.commit(offsets=[TopicPartition(topic, 0, ORDERS)], asynchronous=False)
            is_over.wait()
    consumer.close()


def produce(producer, is_over):
    while not is_over.wait(0.05):
        for partition in range(3):
            producer.produce("clicks", b"click", partition=partition)
        producer.produce("payments", b"payment")
        producer.produce("orders", b"order", partition=1)
        producer.poll(0)


def set_up(client, is_over):
    """The threads of all clients, and the producer whose transaction stays open."""
    admin = AdminClient(client)
    topics = [NewTopic("clicks", 3), NewTopic("payments", 1), NewTopic("archive", 1)]
    topics.append(NewTopic("orders", 3))
    for created in admin.create_topics(topics).values():
        created.result()
    producer = Producer(client)
    for _ in range(BACKLOG):
        producer.produce("archive", b"old")
    for partition in (0, 2):
        for _ in range(5 * ORDERS):
            producer.produce("orders", b"order", partition=partition)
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


def opened(browser, group):
    """The text of a group's section, once it is open."""
    name = json.dumps(f"Group {group}")
    heading = "document.querySelector('#group:not([hidden]) h2')?.textContent"
    browser.wait_for(f"{heading} === {name}")
    return browser.text("#group")


def paste(binary, line):
    """Runs a line in a shell that knows no server."""
    script = f'uringlog() {{ "$0" "$@"; }}; {line}'
    done = lib.run(["env", "-u", "URINGLOG_BOOTSTRAP", "bash", "-c", script, binary])
    assert done.returncode == 0, (line, done.stderr)
    return done.stdout.decode()


def check_loss(report, browser, page, work, command):
    browser.open(page + link("stuck"))
    text = opened(browser, "stuck")
    stall = f"in orders-0; the offset stays at {ORDERS}. Also stalled: orders-"
    report.check("the cause names where the consumer is stuck", stall in text, text)
    browser.click("#match")
    browser.type("stuck")
    browser.wait_for("document.querySelectorAll('#groups tr').length === 1")
    command("topic", "trim", "orders", "--before", "latest")
    # If a survey finds all three partitions empty, the stall shows only once new records have
    # waited long enough.
    finding = "document.querySelector('#group .finding')?.innerText"
    browser.wait_for(f"{finding}.includes('in orders-0, which is empty by now')")
    browser.wait_for("document.querySelector('#group').innerText.includes('orders-1, orders-2,')")
    browser.wait_for("document.querySelector('#groups td:last-child').innerText !== '0'")
    for selector, part in (
        ("#verdict", f"stuck has lost at least {4 * ORDERS} unread offsets"),
        ("#group .facts", f"at least {4 * ORDERS} offsets"),
        ("#groups", f"lost at least {4 * ORDERS} offsets"),
    ):
        text = browser.text(selector)
        report.check(f"{selector} shows {part!r}", part in text, text)
    lag = browser.text("#groups td:last-child")
    report.check("a lag that is not known is not shown as 0", lag.startswith("unknown"), lag)
    browser.resize(1366, 1400)
    browser.screenshot(work / "page-loss.png")


def check_commands(report, browser, page, binary):
    """The commands are copied as a user would: a click selects one."""

    def copied(group, selector):
        browser.open(page + link(group))
        opened(browser, group)
        browser.click(selector)
        return browser.evaluate("getSelection().toString()")

    paste(binary, copied(ODD, ".finding code"))
    browser.wait_for("document.querySelector('#group').innerText.includes('no such group')")
    describe = copied("committed", ".finding code")
    report.check("the transaction is described", "Ongoing" in paste(binary, describe))
    paste(binary, copied("committed", ".finding code:last-child"))
    report.check("and aborted", "Ongoing" not in paste(binary, describe))
    report.equal("errors in the browser", browser.errors, [])


def check_page(report, browser, page, work):
    verdict = browser.wait_for("document.querySelector('#verdict p')?.parentNode.innerText")
    report.check("the first look is not just healthy", "Healthy" not in verdict, verdict)
    check_causes(report, browser)

    browser.click(f"#groups a[href='{link('paused-848')}']")
    text = opened(browser, "paused-848")
    for part in ("Likely cause: stalled partition", "in clicks-1;", "rising", "seconds ago"):
        report.check(f"a click shows {part!r}", part in text, text)
    report.check("and the member", "rdkafka at " in browser.text("#group-members"))
    browser.press("Escape")
    report.check("Escape closes it", browser.evaluate("document.querySelector('#group').hidden"))
    browser.press("Enter")
    report.check("Enter opens it again", "in clicks-1;" in opened(browser, "paused-848"))
    browser.evaluate(f"location.hash = {json.dumps(link(ODD))}")
    report.check("a name stays text", "Likely cause: no members" in opened(browser, ODD))
    report.equal("and is no markup", browser.evaluate("document.images.length"), 0)
    browser.open(page + link("committed"))
    text = opened(browser, "committed")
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
    report.check("counts", "4 topics with 8 partitions" in browser.text("#identity"))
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
        threads, _holder = set_up(client, is_over)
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
                abort = f"uringlog transaction abort billing -b {broker.bootstrap}\n"
                is_right = "LAST-STABLE" in text and abort in text
                report.check(f"{words} names the transaction", is_right, text)
            check_loss(report, browser, f"http://{http}/", arguments.work, command)
            check_commands(report, browser, f"http://{http}/", arguments.binary)
    finally:
        is_over.set()
        for thread in threads:
            thread.join()
        broker.kill()
    return report.finish()


if __name__ == "__main__":
    lib.main(main)
