"""Limits of addresses, listeners and users."""

import struct
import time

from system.clients.security.peer import ALTER_QUOTAS, CLOSED, outcome
from system.clients.security.world import ours, record, until
from system.support.raw import array, i8, text


def set_quota(world, kind, name, key, value):
    change = array([text(kind) + text(name)]) + array(
        [text(key) + struct.pack(">d?", value, False)]
    )
    world.tcp("OPEN").ask(ALTER_QUOTAS, 0, array([change]) + i8(0))


def is_served(world, listener, source="127.0.0.1"):
    return outcome(lambda: world.tcp(listener, source).versions()) != CLOSED


def check_connections_of_an_address(world):
    peers = [world.tcp(it, "127.0.0.2") for it in ("OPEN", "OTHER", "SASL")]
    world.expect("three", [it.versions() for it in peers], [0] * 3)
    world.expect("a fourth", is_served(world, "OTHER", "127.0.0.2"), False)
    world.expect("another address", is_served(world, "OTHER"), True)
    peers.pop().close()
    until("the free place", lambda: is_served(world, "OTHER", "127.0.0.2"))
    world.tcp("OPEN").configure("max.connections.per.ip.overrides", "127.0.0.3:0")
    until("a change at run time", lambda: not is_served(world, "OTHER", "127.0.0.3"))


def check_the_rate_of_an_address(world):
    set_quota(world, "ip", "127.0.0.4", "connection_creation_rate", 1)
    until("one too many", lambda: not is_served(world, "OTHER", "127.0.0.4"))
    world.expect("another address", is_served(world, "OTHER"), True)
    until("its next turn", lambda: is_served(world, "OTHER", "127.0.0.4"))


@ours
def check_limits_of_a_listener(world):
    admin = world.tcp("OPEN")
    admin.configure("listener.name.other.max.connection.creation.rate", 20)
    began = time.monotonic()
    world.expect("all come in", all(is_served(world, "OTHER") for _ in range(30)), True)
    world.report.check("but not at once", time.monotonic() - began > 0.45)
    admin.configure("listener.name.other.max.connections", 0)
    world.expect("full", [is_served(world, "OTHER"), is_served(world, "OPEN")], [False, True])


def check_the_quota_of_a_user(world):
    world.topic("quota")
    set_quota(world, "user", "bob", "producer_byte_rate", 1000)
    batch = record(bytes(3000))

    def wait_ms(user):
        peer = world.tcp("SASL")
        peer.plain(user)
        peer.send_records("quota", 0, batch)
        return peer.produced()[2]

    until("bob's connections to count together", lambda: wait_ms("bob"))
    world.expect("another user with the same client id", wait_ms("ada"), 0)
