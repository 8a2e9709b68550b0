"""In a real browser, a page can use the port only if its origin is allowed."""

from system.clients.over_http.world import examples

# Each way for a page to send a body or to get one. It ends with what the page could read.
ATTEMPTS = """(async (topic) => {
    const read = [], body = "written", note = (way) => () => read.push(way), ignore = () => {};
    const post = (options) => fetch(topic, {method: "POST", body, ...options});
    await post({}).then(note("post"), ignore);
    await post({method: "PUT"}).then(note("put"), ignore);
    await post({body: '"written"', headers: {"Content-Type": "application/json"}})
        .then(note("json"), ignore);
    await post({mode: "no-cors"}).then(note("no-cors"), ignore);
    await fetch(topic + "/records").then(note("fetch"), ignore);
    await new Promise((done) => {
        const events = new EventSource(topic + "/records?from=earliest&follow=true");
        events.onerror = () => done(events.close());
        events.onmessage = () => done(events.close(), read.push("events"));
    });
    await new Promise((done) => {
        document.body.innerHTML = `<iframe name=answer></iframe>
            <form method=post target=answer enctype=text/plain action="${topic}">
            <input name=written></form>`;
        document.querySelector("iframe").onload = done;
        document.querySelector("form").submit();
    });
    return [...new Set(read)];
})"""
# A sandboxed frame has the origin `null`, which no setting allows.
FROM_A_SANDBOX = """((topic) => new Promise((done) => {
    window.onmessage = done;
    document.body.innerHTML = `<iframe sandbox=allow-scripts srcdoc="<script>
        fetch('${topic}', {method: 'POST', mode: 'no-cors', body: 'written'})
            .finally(() => parent.postMessage('', '*'))</script>"></iframe>`;
}).then(() => true))"""


def attempt(world, origin, topic):
    """The ways in which the page has read, and how many records it has written."""
    world.server.create(topic)
    world.server.kafka.produce_one(topic, b"private")
    world.browser.open(origin)
    url = f"{world.server.url}/topics/{topic}"
    read = world.browser.evaluate(f'{ATTEMPTS}("{url}")')
    world.browser.evaluate(f'{FROM_A_SANDBOX}("{url}")')
    return read, world.server.ends(topic)[0] - 1


def check_a_page_of_another_origin(world):
    world.report.equal("another origin", attempt(world, world.serve_page(), "foreign"), ([], 0))


def check_a_page_of_an_allowed_origin(world):
    found = attempt(world, world.allowed_origin, "allowed")
    ways = ["post", "put", "json", "no-cors", "fetch", "events"]
    world.report.equal("an allowed origin", found, (ways, 5))


def check_the_script_of_the_manual(world):
    world.server.create("clicks")
    world.server.kafka.produce_one("clicks", b'{"button":"buy"}')
    world.browser.open(world.allowed_origin)
    world.browser.evaluate("var logged = []; console.log = (it) => logged.push(it)")
    world.browser.evaluate(*examples("js", world.server.address))
    logged = world.browser.wait_for("logged.length && logged")
    world.report.equal("what the manual's script logs", logged, [{"button": "buy"}])
