"""What a node's HTTP port and `uringlog cluster` say."""

import json
import urllib.error
import urllib.parse
import urllib.request

from system.support import lib

DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def serve_http(node, **flags):
    """Starts the node with an HTTP port, after a stop if it runs."""
    if node.is_running():
        assert node.stop() == 0
    node.flags |= {"http": f"127.0.0.1:{node.port + 7}", **flags}
    return node.start()


def get(node, path):
    with DIRECT.open(f"http://{node.flags['http']}{path}", timeout=lib.DEADLINE_S) as answer:
        return answer.read().decode()


def refusal_of(node, path):
    try:
        raise AssertionError(f"{path} says {get(node, path)}")
    except urllib.error.HTTPError as error:
        return error.read().decode()


def status(node, **query):
    return json.loads(get(node, f"/status?{urllib.parse.urlencode(query)}"))


def metrics(node):
    lines = (it for it in get(node, "/metrics").splitlines() if not it.startswith("#"))
    return {name: float(value) for name, value in (it.rsplit(" ", 1) for it in lines)}


def described(cluster, node):
    return json.loads(cluster.command("cluster", "--json", "--bootstrap", node.address))
