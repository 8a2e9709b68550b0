"""Who may join, and how a node starts and stops."""

import ctypes
import json
import os
import re
import shutil
import socket
from pathlib import Path

from system.cluster.cases import NOTHING, case
from system.cluster.replicas import tree_hash
from system.support.protocol import ask

SHORT_WAIT = "initial.broker.registration.timeout.ms=500"
MARKER = ".kafka_cleanshutdown"
VERBOSE = {"log-level": "info"}
# Such a directory is quick to copy and to hash.
SMALL = ("journal.enable=false", "uringlog.reserve.bytes=0")
OTHER_CLUSTER = "4L6g3nShT-eMCtK--X86sw"


def refuses(node, reason):
    """The start ends with that reason in its last line, and the directory is as it was."""

    def state():
        return node.data.exists() and (tree_hash(node.data), sorted(os.listdir(node.data)))

    before = state()
    last_line = node.refusal().splitlines()[-1]
    assert reason in last_line, f"{reason!r} is not in {last_line!r}"
    assert state() == before, f"the refusal {reason!r} has changed the directory"


def clean_epoch(node):
    return json.loads((node.data / MARKER).read_text())["brokerEpoch"]


def registered_epoch(node):
    return int(re.findall(r"registered as broker .*epoch\W+(\d+)", node.said())[-1])


def edit(file, key, value):
    text, count = re.subn(rf"(?m)^{re.escape(key)}=.*$", f"{key}={value}", file.read_text())
    assert count == 1
    file.write_text(text)


@case(quick=True)
def wrong_settings_are_refused_and_make_no_directory(cluster):
    refuses(cluster.uringlog(f"uringlog.cluster.id={OTHER_CLUSTER}"), OTHER_CLUSTER)
    refuses(cluster.uringlog(**{"node-id": cluster.controllers[0].id}), "taken by a controller")
    # The node knows this reason only if the controller answers before the wait ends.
    wait = "initial.broker.registration.timeout.ms=3000"
    refuses(cluster.uringlog(wait, **{"node-id": cluster.brokers[0].id}), "is taken")
    refuses(cluster.uringlog(join=cluster.brokers[0].address), "is a broker, not a controller")
    other = (
        "listeners=OTHER://127.0.0.1:{port}",
        "listener.security.protocol.map=OTHER:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name=OTHER",
    )
    refuses(cluster.uringlog(*other, listen=None), "no other broker has a listener named OTHER")


@case(quick=True)
def a_directory_that_is_not_the_nodes_own_is_refused(cluster):
    node = cluster.join(*SMALL, shards=2, **VERBOSE)
    assert cluster.admin.brokers()[node.id].Port == node.port
    assert node.stop() == 0
    assert clean_epoch(node) == registered_epoch(node)

    other = cluster.uringlog()
    shutil.copytree(node.data, other.data)
    refuses(other, f"belongs to node {node.id}")
    edit(other.data / "meta.properties", "node.id", other.id)
    (other.data / "checkpoint-checksums").unlink()
    refuses(other, f"a copy of broker {node.id}'s")
    edit(other.data / "meta.properties", "cluster.id", OTHER_CLUSTER)
    refuses(other, f"belongs to cluster {OTHER_CLUSTER}")

    older = {"version": 0, "brokerEpoch": clean_epoch(node) - 1}
    (node.data / MARKER).write_text(json.dumps(older))
    assert "restored or old copy" in node.refusal().splitlines()[-1]
    (node.data / "uringlog-backup.json").write_text("{}")
    refuses(node, "is a backup")
    node.flags |= {"join": None, "rack": None}
    node.settings.clear()
    refuses(node, "start it with --join")


@case(quick=True)
def a_standalone_directory_is_refused(cluster):
    node = cluster.uringlog(join=None, rack=None)
    node.settings = list(SMALL)
    assert node.start().stop() == 0
    node.flags["join"] = cluster.quorum
    refuses(node, "served standalone")


@case()
def a_members_directory_that_was_served_standalone_is_refused(cluster):
    node = cluster.join(*SMALL)
    assert node.stop() == 0
    (node.data / "cluster-member").unlink()
    node.flags |= {"join": None, "rack": None}
    node.settings = list(SMALL)
    assert node.start().stop() == 0
    node.flags["join"] = cluster.quorum
    refuses(node, "served standalone")


@case(quick=True)
def a_formatted_directory_gets_an_id_unless_it_has_a_reserved_one(cluster):
    node = cluster.uringlog(*SMALL)
    node.data.mkdir(parents=True)
    file = node.data / "meta.properties"
    cluster_id = cluster.admin.ask("DescribeCluster", 2).ClusterId
    identity = f"version=1\nnode.id={node.id}\ncluster.id={cluster_id}\n"
    file.write_text(identity + "directory.id=AAAAAAAAAAAAAAAAAAAAAg\n")
    refuses(node, "reserved")
    file.write_text(identity)
    node.start()
    assert "directory.id=" in file.read_text()


@case(quick=True)
def the_wait_for_controllers_has_a_reason_a_limit_and_can_be_stopped(cluster):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        impatient = "controller.quorum.request.timeout.ms=200"
        refuses(cluster.uringlog(SHORT_WAIT, impatient, join=address), address)
        node = cluster.uringlog(impatient, join=address).launch().wait_to_say(address)
        assert node.stop() == 0
        assert not node.data.exists()


@case(quick=True)
def an_unregistered_node_stops_and_says_so(cluster):
    node = cluster.join()
    cluster.admin.unregister(node.id)
    assert node.wait_for_end() > 0
    assert "was unregistered" in node.said().splitlines()[-1]
    assert (node.data / MARKER).exists()


@case()
def a_restart_waits_for_the_old_session_and_keeps_its_claim(cluster):
    node = cluster.join(**VERBOSE)
    assert node.stop() == 0
    node.launch().wait_to_say("until its session ends")
    assert node.stop() == 0
    first = clean_epoch(node)
    assert node.start().stop() == 0
    assert f"is_clean={str(first >= 0).lower()}" in node.said()
    assert first < clean_epoch(node) == registered_epoch(node)


@case()
def a_loss_after_a_clean_stop_retracts_the_claim(cluster):
    node = cluster.join(*SMALL, **VERBOSE)
    topic = cluster.topic([[1, 2, node.id]])
    cluster.admin.produce(topic, 0, [b"first"])
    cluster.wait_until_equal(topic, node)
    assert node.stop() == 0
    shutil.rmtree(node.folder(topic))
    node.start()
    assert re.findall(r"is_clean=(\w+)", node.said()) == ["true", "false"]
    cluster.wait_until_equal(topic, node)
    cluster.admin.wait_for_isr(topic)
    assert node.stop() == 0
    assert clean_epoch(node) == registered_epoch(node)


@case()
def an_apache_broker_and_uringlog_take_each_others_directory_as_clean(cluster):
    node = cluster.join(**VERBOSE)
    topic = cluster.topic([[1, 2, node.id]])
    cluster.admin.produce(topic, 0, [b"first"])
    cluster.wait_until_equal(topic, node)
    assert node.stop() == 0

    apache = cluster.format_broker(node.id)
    cluster.added.append(apache)
    shutil.rmtree(apache.data)
    node.data.rename(apache.data)
    apache.start()
    assert "clean shutdown file was found" in apache.said()
    assert "no clean shutdown file" not in apache.said()
    cluster.admin.produce(topic, 0, [b"second"])
    cluster.wait_until_equal(topic, apache)
    assert apache.stop() == apache.STOPPED

    apache.data.rename(node.data)
    # As if only Apache Kafka had ever used it.
    for name in ("cluster-member", "boot-id", "checkpoint-checksums", "durable-points"):
        (node.data / name).unlink(missing_ok=True)
    node.start()
    assert re.findall(r"is_clean=(\w+)", node.said()) == ["true"]
    cluster.admin.produce(topic, 0, [b"third"])
    cluster.admin.wait_for_isr(topic)
    cluster.wait_until_equal(topic, node)


@case()
def a_shard_that_hangs_ends_the_process(cluster):
    node = cluster.join("broker.session.timeout.ms=2000", shards=2)
    tasks = Path(f"/proc/{node.process.pid}/task").iterdir()
    shard = next(int(it.name) for it in tasks if (it / "comm").read_text() == "shard-1\n")
    # A signal would stop all threads.
    seize, interrupt, all_children = 0x4206, 0x4207, 0x40000000
    libc = ctypes.CDLL(None, use_errno=True)
    for request in (seize, interrupt):
        assert libc.ptrace(request, shard, None, None) == 0, os.strerror(ctypes.get_errno())
    try:
        node.wait_to_say("shard 1 has not answered")
    except BaseException:
        node.process.kill()
        raise
    finally:
        while os.WIFSTOPPED(os.waitpid(shard, all_children)[1]):
            pass
    assert node.wait_for_end() > 0
    assert not (node.data / MARKER).exists()


@case(needs=NOTHING)
def a_stop_without_controllers_ends_clean(cluster):
    with cluster.another("silent", brokers=0) as own:
        limit = "uringlog.controlled.shutdown.timeout.ms=500"
        node = own.start().uringlog(limit, **VERBOSE).start()
        own.controllers[0].pause()
        assert node.stop() == 0
        assert "no controller has agreed" in node.said()
        assert clean_epoch(node) == registered_epoch(node)


@case(needs=NOTHING)
def acls_keep_a_node_without_an_authorizer_out(cluster):
    settings = (
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
    )
    with cluster.another("acls", brokers=0, controller_settings=settings) as own:
        node = own.start().uringlog().start()
        acl = {"ResourceType": 2, "ResourceName": "secret", "ResourcePatternType": 3, "Host": "*"}
        acl |= {"Principal": "User:alice", "Operation": 3, "PermissionType": 3}
        assert ask(own.quorum, "CreateAcls", 3, Creations=[acl]).Results[0].ErrorCode == 0
        assert node.wait_for_end() > 0
        assert "has ACLs" in node.said().splitlines()[-1]
        refuses(node, "has ACLs")
        own.uringlog("uringlog.ignore.cluster.acls=true").start()
