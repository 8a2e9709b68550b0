"""The record browser in Chromium."""

import functools
import time
import urllib.error
import urllib.request

from system.clients.over_http.prefix_proxy import PrefixProxy
from system.clients.over_http.record_page import (
    FIRST_S,
    Page,
    numbered,
    produce,
    values,
)
from system.clients.over_http.world import Server
from system.clients.security.pki import Pki
from system.clients.security.world import BEARER, PACKAGE
from system.support import lib

MARKUP = '<img src=x onerror="document.title=1"><script>document.title=1</script>'
SCOTLAND = "🏴" + "".join(chr(0xE0000 + ord(it)) for it in "gbsct\x7f")
# The invisible characters in the first three texts are a part of their spelling.
SPELLED = ("👩\u200d👧 ❤\ufe0f\u200d🔥", "می\u200cخواهم", SCOTLAND, "ΚΟΣΜΟΣ İSTANBUL Straße")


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
    equal("from a time in UTC", page.submit(time=f"{text} UTC"), values(110, 120))
    page.click("#rows tr:nth-child(3)")
    shown = page.details().split("\n")[0]
    equal("from the time in the details", page.submit(time=shown), values(112, 120))
    equal("from an age", page.submit(time="2 days ago"), values(50))
    equal("a whole key, from a Unix time", page.submit(time=str(FIRST_S + 50), key="k1"), ["n81."])
    for query, wanted, message in (
        ("partition=1&from=offset&offset=57", values(115, 120, 2), "3 records, oldest first"),
        ("text=N2.", ["n2."], "1 matching record among 120 searched"),
        ("partition=0&text=absent", [], "No match in 60 records"),
        ("partition=0&from=offset&offset=99", [], "no records after this point"),
        ("partition=0&from=offset&offset=10,000", [], "no records after this point"),
        ("partition=0&from=offset&offset=1,0", [], "must consist of digits"),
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
        *((it, it, it) for it in SPELLED),
        ("ad\u200dmin", "ad\\u{200d}min", "ad\\u{200d}min"),
        ("x" * 199 + "😀", "x" * 199 + "…", "x😀"),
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
    searches = {"in a header": 0, "ZÜRICH": 1, "\\u{202e}b": 2, "ΚΟΣ": 6, "istanbul strasse": 6}
    for text, index in (searches | {"00 41": 9, "xend": -1}).items():
        report.equal(f"a search for {text}", page.submit(text=text), [cases[index][1]])
    report.equal("errors in the browser", browser.errors, [])
    attempt = "try { document.body.innerHTML = '<b>' } catch (error) { error.name }"
    report.equal("the policy forbids markup", browser.evaluate(attempt), "TypeError")


def check_the_browser_finds_a_key_as_shown(world):
    report, browser = world.report, world.browser
    keys = [b"\0\0\0*", b"\0\0\0\xff", b"\xfd" * 60, b"\t" * 300, b"41", b"A"]
    world.server.create("keys")
    produce(world.server, "keys", ({"key": it, "value": str(n)} for n, it in enumerate(keys)))
    page = Page(world, world.server.url, topic="keys")
    page.values()
    # The last key is only there to be confused with the one before it.
    for number in range(len(keys) - 1):
        page.go(f"topic=keys&record=0-{number}")
        forms = {browser.text(f"[data-record='0-{number}'] td:nth-child(4)")}
        page.details()
        for name in ("hex", "text", "auto"):
            page.choose("format", name)
            forms.add(browser.text(".record-key pre"))
        for form in forms:
            found = page.submit(key=form.replace("\n", " "))
            report.equal(f"a search for the key {lib.shorten(form)}", found, [str(number)])
    for form, wanted in (("00 00 00 2a", ["0"]), ("0x000000FF", ["1"]), ("00 00", [])):
        report.equal(f"a search for the key {form}", page.submit(key=form), wanted)
    report.equal("errors in the browser", browser.errors, [])


def check_the_browser_shows_long_headers(world):
    report, browser = world.report, world.browser
    text, binary, value = "t" * 9_000 + "end", bytes(range(256)) * 300, "v\n" * 400_000
    headers = [("text", text), ("binary", binary), *((f"h{it}", "short") for it in range(120))]
    world.server.create("headers")
    produce(world.server, "headers", [{"key": b"\xffkey", "value": value, "headers": headers}])
    page = Page(world, world.server.url, topic="headers", record="0-0")
    page.details()
    report.check("the headers and the download need no scrolling", browser.evaluate("""
        [".record-headers pre", "#download"].every((it) =>
            document.querySelector(it).getBoundingClientRect().bottom
                < document.querySelector("#details").getBoundingClientRect().bottom)"""))
    folder = world.work.resolve() / "downloads"
    browser.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(folder))
    for selector, suffix, wanted in (
        ("#download", "", value.encode()),
        ("#download + button", "-key", b"\xffkey"),
        (".headers > :nth-child(2) button", "-header-2", binary),
    ):
        browser.click(selector)
        file = folder / f"headers-0-0{suffix}.bin"
        lib.wait_until(functools.partial(has_bytes, file, wanted), f"the download of {file.name}")
    for selector, part in ((".headers summary", text), (".record-headers > button", "h119: short")):
        report.check(f"{selector} hides something", part not in page.details())
        browser.click(selector)
        lib.wait_until(lambda part=part: part in page.details(), f"the effect of {selector}")
    report.equal("errors in the browser", browser.errors, [])


def has_bytes(file, wanted):
    return file.exists() and file.read_bytes() == wanted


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
    for topic, right in {"inbox": "Write", "mine": "Read", "secret": None}.items():
        produce(server, topic, [{"value": f"in {topic}"}])
        if right:
            line = f"acl add --allow-principal User:bob --operation {right} --topic {topic}"
            lib.run([server.binary, *line.split(), "-b", server.bootstrap])
    page = Page(world, server.url)
    report.equal("no records before a login", page.values(), [])
    page.submit(user="bob", password="wrong")
    report.check("a wrong password", "invalid user name or password" in page.message())
    report.equal("a password leads to a readable topic", page.submit(password="pä:ss"), ["in mine"])
    report.equal("the user's topics", browser.text("#topic").split(), ["inbox", "mine"])
    for topic, right in (("inbox", "Read"), ("secret", "Describe")):
        report.equal(f"the records of {topic}", page.go(f"topic={topic}"), [])
        message = page.message()
        is_plain = message.startswith("Access denied") and f"{right} on topic {topic}" in message
        report.check(f"{topic} is denied", is_plain, message)
    page.reload("document.querySelector('#log-out').click()")
    traces = browser.evaluate("[location.href, document.title]")
    report.equal("no topic after a logout", traces, [f"{server.url}/", "uringlog records"])
    report.equal("a token", page.submit(token=pki.token()), ["in inbox"])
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
