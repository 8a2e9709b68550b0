"""The record browser in Chromium."""

import json
import time
import urllib.error
import urllib.parse
import urllib.request

from confluent_kafka import Producer

from system.clients.over_http.prefix_proxy import PrefixProxy
from system.clients.over_http.world import Server
from system.clients.security.pki import Pki
from system.clients.security.world import BEARER, PACKAGE
from system.support import lib

MARKUP = '<img src=x onerror="document.title=1"><script>document.title=1</script>'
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


def numbered(*bounds):
    for it in range(*bounds):
        place = {"partition": it % 2, "timestamp": (FIRST_S + it) * 1000}
        yield {"key": f"k{it % 40}", "value": f"n{it}.", **place}


def values(*bounds):
    return [f"n{it}." for it in range(*bounds)]


def check_the_browser_finds_records(world):
    equal = world.report.equal
    world.server.create("numbers", 2)
    world.server.create("nothing")
    produce(world.server, "numbers", numbered(120))
    page = Page(world, world.server.url, topic="nothing")
    equal("an empty topic", (page.values(), page.message()), ([], "This topic has no records."))
    pages = [page.choose("topic", "numbers"), page.click("#older"), page.click("#older")]
    equal("older pages", pages, [values(119, 69, -1), values(69, 19, -1), values(19, -1, -1)])
    equal("a newer page", page.click("#newer"), pages[1])
    equal("the address restores the page", page.reload(), pages[1])
    equal("from the oldest", page.choose("from", "oldest") + page.click("#newer"), values(100))
    page.choose("from", "time")
    text = time.strftime("%F %T", time.gmtime(FIRST_S + 110))
    equal("from a time", page.submit(time=text), values(110, 120))
    equal("a whole key, from a Unix time", page.submit(time=str(FIRST_S + 50), key="k1"), ["n81."])
    for query, wanted, message in (
        ("partition=1&from=offset&offset=57", values(115, 120, 2), "3 records, oldest first"),
        ("text=N2.", ["n2."], "1 matching record among 120 searched"),
        ("partition=0&text=absent", [], "No match in 60 records"),
        ("partition=0&from=offset&offset=99", [], "no records after this point"),
        ("partition=0&from=offset&offset=1e1", [], "must consist of digits"),
        ("partition=0&from=time&time=1:10", [], "is not a time"),
        ("partition=0&from=time&time=2026-13-01", [], "is not a time"),
    ):
        equal(query, page.go(f"topic=numbers&{query}"), wanted)
        world.report.check(f"{query}: the message", message in page.message(), page.message())
    equal("errors in the browser", world.browser.errors, [])


def check_the_browser_shows_records_as_text(world):
    report, browser = world.report, world.browser
    document = '{"id":12345678901234567891,"a":[1.10,{}],"s":"Z\\u00fcrich, \\"{"}'
    indented = '{\n  "id": 12345678901234567891,\n  "a": [\n    1.10,\n    {}\n  ],\n'
    # Each case is a value, its text in the table, and a part of its details.
    cases = (
        (MARKUP, MARKUP, f"{MARKUP}: in a header"),
        (document, document, indented + '  "s": "Z\\u00fcrich, \\"{"\n}'),
        ("a\u202eb\x1b\nc", "a\\u{202e}b\\u{1b}\\nc", "a\\u{202e}b\\u{1b}\nc"),
        (b"\xff\x00A", "binary ff 00 41", "0000  ff 00 41"),
        (None, "null (tombstone)", "null (tombstone)"),
        ("", "empty", "empty"),
        ("x" * 200_000 + "end", "x" * 200 + "…", "200,003 bytes, of which the first 65,536"),
    )
    world.server.create("odd")
    first = {"key": MARKUP, "value": MARKUP, "headers": {MARKUP: "in a header"}}
    produce(world.server, "odd", [first, *({"value": it[0]} for it in cases[1:])])
    page = Page(world, world.server.url, topic="odd", **{"from": "oldest"})
    report.equal("the table", page.values(), [it[1] for it in cases])
    browser.click("#rows tr")
    for _, _, part in cases:
        report.check(f"the details show {part!r}", part in page.details(), page.details()[:500])
        report.equal("markup", browser.evaluate("document.body.querySelector('img, script')"), None)
        browser.press("ArrowDown")
    fits = "document.documentElement.scrollWidth <= innerWidth"
    report.check("the page fits a narrow screen", browser.evaluate(fits))
    browser.press("Escape")
    report.equal("Escape closes the details", browser.text("#details:not([hidden])"), "")
    for text, index in (("in a header", 0), ("ZÜRICH", 1), ("xend", 6)):
        report.equal(f"a search for {text}", page.submit(text=text), [cases[index][1]])
    report.equal("errors in the browser", browser.errors, [])
    attempt = "try { document.body.innerHTML = '<b>' } catch (error) { error.name }"
    report.equal("the policy forbids markup", browser.evaluate(attempt), "TypeError")


def check_the_browser_follows(world):
    server, browser = world.server, world.browser
    server.create("live", 2)
    produce(server, "live", numbered(3))
    page = Page(world, server.url, topic="live")
    page.values()
    page.click("#follow")
    produce(server, "live", numbered(3, 6))
    browser.wait_for(f"{VALUES}.length >= 6")
    server.restart()
    server.wait_until_ready()
    produce(server, "live", numbered(6, 9))
    browser.wait_for(f"{values(6, 9)}.every((it) => {VALUES}.includes(it))")
    world.report.equal("each record once after a crash", sorted(page.values()), values(9))
    produce(server, "live", numbered(9, 230))
    browser.wait_for(f"{values(227, 230)}.every((it) => {VALUES}.includes(it))")
    kept = page.click("#follow")
    world.report.equal("the rows are bounded", len(kept), 200)
    both = sorted(kept + page.click("#older"))
    world.report.equal("the older page has the dropped rows", both, sorted(values(230)))


def check_the_browser_stops_a_search_behind_a_proxy(world):
    world.server.create("long")
    produce(world.server, "long", ({"value": it} for it in values(200)))
    with PrefixProxy(world.server.rest_port, lambda path: "from=-256" in path) as proxy:
        page = Page(world, proxy.url, topic="long", text="n5.")
        world.browser.wait_for("document.querySelector('#progress').value > 0")
        world.report.equal("a stopped search", page.click("#stop"), [])
        world.report.check("its message", "Stopped" in page.message(), page.message())
        proxy.released.set()
        world.report.equal("the rest of the search", page.click("#older"), ["n5."])


def login_settings(pki):
    pki.issue("rsa", by=None, key="rsa:2048")
    plain = f'{PACKAGE}.plain.PlainLoginModule required user_bob="p\\u00e4:ss";'
    return [
        "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER",
        f"listener.name.sasl_plaintext.plain.sasl.jaas.config={plain}",
        f"listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config={BEARER};",
        f"sasl.oauthbearer.jwks.endpoint.url=file:{pki.write('jwks', pki.jwks('rsa'))}",
        "sasl.oauthbearer.expected.issuer=issuer",
        "sasl.oauthbearer.expected.audience=kafka",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS;User:ada",
    ]


def check_the_browser_logs_in(world):
    report, browser, pki = world.report, world.browser, Pki(world.work.resolve())
    server = Server(world.work / "logins", world.arguments, [])
    server.flags["config"] = pki.write("logins.properties", "\n".join(login_settings(pki)))
    server.settings.append(f"listeners=PLAINTEXT://{server.bootstrap},SASL_PLAINTEXT://127.0.0.1:0")
    world.callback(server.kill)
    server.launch().wait_until_ready()
    for topic, right in (("mine", "Read"), ("named", "Describe"), ("secret", None)):
        produce(server, topic, [{"value": f"in {topic}"}])
        if right:
            line = f"acl add --allow-principal User:bob --operation {right} --topic {topic}"
            lib.run([server.binary, *line.split(), "-b", server.bootstrap])
    page = Page(world, server.url, topic="mine")
    report.equal("no records before a login", page.values(), [])
    page.submit(user="bob", password="wrong")
    report.check("a wrong password", "invalid user name or password" in page.message())
    report.equal("a password", page.submit(password="pä:ss"), ["in mine"])
    report.equal("the user's topics", browser.text("#topic").split(), ["mine", "named"])
    for topic in ("named", "secret"):
        report.equal(f"the records of {topic}", page.go(f"topic={topic}"), [])
        report.check(f"{topic} is denied", "Access denied" in page.message(), page.message())
    page.reload("document.querySelector('#log-out').click()")
    report.equal("a token", page.submit(token=pki.token()), ["in secret"])
    report.equal("errors in the browser", browser.errors, [])
    for path, accept in (("/", "*/*"), ("/topics", "text/html"), ("/page/../topics", "text/html")):
        response = get(server.url + path, accept)
        found = (response.status, response.headers.get("WWW-Authenticate", "")[:5])
        report.equal(f"{path} as {accept} needs a login", found, (401, "Basic"))


def get(url, accept):
    try:
        with urllib.request.urlopen(urllib.request.Request(url, headers={"Accept": accept})) as it:
            return it
    except urllib.error.HTTPError as error:
        error.close()
        return error


def check_only_the_browser_gets_the_page(world):
    for accept, kind in (
        ("*/*", "text/plain"),
        ("text/html, image/gif, image/jpeg, */*; q=0.2", "text/plain"),
        ("text/html,application/xhtml+xml,*/*;q=0.8", "text/html"),
    ):
        found = get(f"{world.server.url}/", accept).headers.get_content_type()
        world.report.equal(f"the type of / for {accept}", found, kind)
