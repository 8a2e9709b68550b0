"""Operates the record browser in Chromium, and writes the records that its checks look for."""

import json
import time
import urllib.parse

from confluent_kafka import Producer

from system.support import lib

# The records of a numbered topic are one second apart, from this Unix time on.
FIRST_S = int(time.time()) - 86_400
PHASE = "document.querySelector('#records').dataset.phase"
VALUES = "Array.from(document.querySelectorAll('#rows td:last-child'), (it) => it.textContent)"


class Page:
    """Each action waits until the page has finished reading, and returns the table's values."""

    def __init__(self, world, url, **query):
        self.browser = world.browser
        self.browser.errors.clear()
        fragment = urllib.parse.urlencode(query)
        # Loading the page again would cost Chromium a new process.
        if self.browser.evaluate("location.href").startswith(f"{url}/#"):
            self.go(fragment)
        else:
            self.browser.resize(390, 600)
            self.browser.open(f"{url}/#{fragment}")

    def values(self):
        self.browser.wait_for(f"{PHASE} !== 'reading'")
        return self.browser.evaluate(VALUES)

    def go(self, query):
        self.browser.evaluate(f"""new Promise((done) => {{
            addEventListener("hashchange", () => done());
            location.hash = {json.dumps(query)};
        }})""")
        return self.values()

    def reload(self, script="location.reload()"):
        def is_loaded():
            # A script fails if it meets the change of documents.
            try:
                return self.browser.evaluate("!window.isOld && document.readyState === 'complete'")
            except RuntimeError:
                return False

        self.browser.evaluate(f"window.isOld = true; {script}")
        lib.wait_until(is_loaded, "the page to load again")
        return self.values()

    def click(self, selector):
        self.browser.click(selector)
        return self.values()

    def submit(self, **inputs):
        for name, text in inputs.items():
            self.browser.evaluate(f"document.getElementById('{name}').select()")
            self.browser.type(text)
        self.browser.press("Enter")
        return self.values()

    def choose(self, name, value):
        self.browser.evaluate(f"""Object.assign(document.getElementById("{name}"),
            {{value: "{value}"}}).dispatchEvent(new Event("change"))""")
        return self.values()

    def message(self):
        return self.browser.text("#error:not([hidden])") or self.browser.text("#status")

    def details(self):
        return self.browser.wait_for("document.querySelector('#fields:has(h3)')?.innerText")


def produce(server, topic, records):
    producer = Producer({"bootstrap.servers": server.bootstrap})
    for record in records:
        producer.produce(topic, **record)
    assert producer.flush(lib.DEADLINE_S) == 0


def numbered(*bounds, partitions=2):
    for it in range(*bounds):
        place = {"partition": it % partitions, "timestamp": (FIRST_S + it) * 1000}
        yield {"key": f"k{it % 40}", "value": f"n{it}.", **place}


def values(*bounds):
    return [f"n{it}." for it in range(*bounds)]
