"""The REST port of a member, for partitions that other brokers lead."""

import base64
import contextlib
import http.client
import json
import ssl
import subprocess
import time

from system.cluster.admin import TOPIC, checked, patiently
from system.cluster.cases import LEADING, NOTHING, case
from system.cluster.secured import CLUSTER, CLUSTER_ACTION, LITERAL, PLAIN, READ, WRITE
from system.support import lib

AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
DENY, ALLOW = 2, 3
PASSWORD = "hunter2"


class Caller:
    """A client of one node's port."""

    def __init__(self, node, authorization=None, tls=None, source="127.0.0.1"):
        self.address = node.flags["rest"]
        self.headers = {"Authorization": authorization} if authorization else {}
        self.options = {"timeout": lib.DEADLINE_S, "source_address": (source, 0)}
        self.tls = tls

    def open(self, path, body=None):
        if self.tls:
            connection = http.client.HTTPSConnection(self.address, context=self.tls, **self.options)
        else:
            connection = http.client.HTTPConnection(self.address, **self.options)
        headers = {"Content-Type": "application/x-ndjson", **self.headers}
        connection.request("GET" if body is None else "POST", path, body, headers)
        return connection.getresponse()

    def ask(self, path, body=None):
        """Status and text of the first answer that is not 503."""

        def once():
            with self.open(path, body) as answer:
                return answer.status != 503 and (answer.status, answer.read().decode())

        return lib.wait_until(once, f"an answer for {path}", pause=0.2)

    def write(self, topic, partition, value):
        return self.ask(f"/topics/{topic}/partitions/{partition}", json.dumps(value))[0]

    def read(self, topic, query=""):
        code, text = self.ask(f"/topics/{topic}/records?format=raw{query}")
        return sorted(map(json.loads, text.splitlines())) if code == 200 else code


def join_with_port(cluster, *settings):
    node = cluster.uringlog(*settings)
    node.flags["rest"] = f"127.0.0.1:{node.port + 6}"
    return node.start()


@case(needs=LEADING, quick=True)
def every_route_reaches_partitions_at_other_brokers(cluster):
    node = join_with_port(cluster)
    topic = cluster.topic([[1, 2], [2, 3], [node.id, 1], [3, node.id]])
    lib.wait_until(lambda: topic in cluster.admin.through(node.address).topics(), "the topic")
    caller = Caller(node)
    for partition in range(4):
        assert caller.write(topic, partition, partition) == 200
    assert caller.read(topic) == [0, 1, 2, 3]
    assert caller.read(topic, "&from=-2") == [2, 3]
    assert json.loads(caller.ask("/brokers")[1]) == {"brokers": [1, 2, 3, node.id]}
    ends = json.loads(caller.ask(f"/topics/{topic}/partitions/1/offsets")[1])
    assert ends == {"beginning_offset": 0, "end_offset": 1}
    caller.headers["Accept"] = "application/vnd.kafka.json.v2+json"
    array = caller.ask(f"/topics/{topic}/partitions/0/records?offset=0&timeout=60000&max_bytes=999")
    assert [it["value"] for it in json.loads(array[1])] == [0]

    new = lib.topic_name("new")
    cluster.topics.append(new)
    caller = Caller(node)
    assert caller.ask(f"/topics/{new}", "7")[0] == 200
    assert caller.read(new) == [7]
    dead = lib.topic_name("dead")
    cluster.topics.append(dead)
    for body in ('{"k":1}\n8', "9"):
        assert caller.ask(f"/topics/{new}?key_field=k&dead_letter_topic={dead}", body)[0] == 200
    assert set(caller.read(dead)) == {8, 9}
    assert '{"k":1}' in caller.ask(f"/topics/{new}/records?format=raw")[1]
    old = lib.topic_name("old")
    cluster.topics.append(old)
    assert "has retention.ms=-1" in caller.ask(f"/topics/{old}?time=2020-01-01", "6")[1]
    assert caller.read(old) == [6]
    # More than one fetch takes, at each leader.
    lines = [f"{it:01000}" for it in range(3000)]
    for partition in range(4):
        body = "\n".join(map(json.dumps, lines))
        assert caller.ask(f"/topics/{topic}/partitions/{partition}", body)[0] == 200
    assert set(caller.read(topic, "&from=1")) == set(lines)
    assert len(caller.read(topic, "&from=1")) == sum(
        cluster.admin.offset(topic, it) - 1 for it in range(4)
    )


@case(needs=LEADING)
def a_stream_goes_on_when_leaders_move_hang_and_die(cluster):
    admin, caller = cluster.admin, Caller(join_with_port(cluster))
    topic = cluster.topic([[1, 2, 3], [2, 3, 1], [3, 1, 2]])

    def rotate():
        admin.move(topic, [[2, 3, 1], [3, 1, 2], [1, 2, 3]])
        admin.elect(topic)

    def kill_another():
        cluster.node(1).resume()
        admin.wait_for_isr(topic)
        cluster.node(2).kill()

    nexts = [0, 0, 0]
    with caller.open(f"/topics/{topic}/records?follow") as stream:
        for step, fault in enumerate((lambda: None, rotate, cluster.node(1).pause, kill_another)):
            fault()
            assert [caller.write(topic, it, step) for it in range(3)] == [200] * 3
            while nexts != [admin.offset(topic, it) for it in range(3)]:
                record = json.loads(stream.readline())
                assert record.get("offset") == nexts[record.get("partition", 0)], record
                nexts[record["partition"]] += 1


def openssl(folder, line, stdin=b""):
    command = ["openssl", *line.split()]
    return subprocess.run(command, cwd=folder, input=stdin, capture_output=True, check=True).stdout


def encoded(data):
    data = json.dumps(data).encode() if isinstance(data, dict) else data
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def make_keys(folder):
    """One key for the brokers' certificate and for tokens. Returns a token of the user tom."""
    folder.mkdir(parents=True)
    request = "req -x509 -newkey rsa:2048 -nodes -days 99 -subj /CN=broker -keyout key.pem"
    openssl(folder, f"{request} -addext subjectAltName=IP:127.0.0.1 -out cert.pem")
    public = openssl(folder, "pkey -in key.pem -pubout -outform DER")
    key = {"kty": "RSA", "kid": "k", "n": encoded(public[-261:-5]), "e": "AQAB"}
    (folder / "keys.json").write_text(json.dumps({"keys": [key]}))
    claims = {"sub": "tom", "iat": int(time.time()), "exp": int(time.time()) + 3600}
    signed = f"{encoded({'alg': 'RS256', 'kid': 'k'})}.{encoded(claims)}"
    return f"{signed}.{encoded(openssl(folder, 'dgst -sha256 -sign key.pem', signed.encode()))}"


def locked_node(cluster, keys, super_users, *more):
    """Brokers are anonymous at each other. The listeners of clients have the next two ports."""
    node = cluster.uringlog()
    users = " ".join(f'user_{it}="{PASSWORD}"' for it in ("ada", "local"))
    listeners = f"LOGIN://127.0.0.1:{node.port + 1},CERT://127.0.0.1:{node.port + 2}"
    protocols = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,LOGIN:SASL_SSL,CERT:SSL"
    node.configure_by_file(
        [
            f"listeners=PLAINTEXT://{node.address},{listeners}",
            f"listener.security.protocol.map={protocols}",
            f"ssl.keystore.location={keys}/cert.pem",
            f"ssl.key.location={keys}/key.pem",
            f"ssl.truststore.location={keys}/cert.pem",
            "listener.name.cert.ssl.client.auth=requested",
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,OAUTHBEARER",
            f"listener.name.login.plain.sasl.jaas.config={PLAIN} required {users};",
            f"sasl.oauthbearer.jwks.endpoint.url=file://{keys}/keys.json",
            # Sessions end, as they do with tokens.
            "connections.max.reauth.ms=600000",
            AUTHORIZER,
            f"super.users={super_users}",
            *more,
        ]
    )
    return node


def basic(user):
    return "Basic " + base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()


def grant(admin, resource, user, operation, **other):
    kind, name = resource
    acl = {"ResourceType": kind, "ResourceName": name, "ResourcePatternType": LITERAL}
    acl |= {"Principal": f"User:{user}", "Host": "*", "Operation": operation}
    acl |= {"PermissionType": ALLOW, **other}
    patiently(lambda: checked(admin.ask("CreateAcls", 3, Creations=[acl]).Results[0]))


@contextlib.contextmanager
def two_locked_brokers(cluster, keys):
    """A gateway that trusts more users than the leader does, and a topic at that leader."""
    settings = (AUTHORIZER, "super.users=User:ANONYMOUS")
    with cluster.another("locked", brokers=0, controller_settings=settings) as locked:
        locked.start()
        gateway = locked_node(locked, keys, "User:ANONYMOUS;User:local;User:CN=broker")
        gateway.flags["rest"] = f"127.0.0.1:{gateway.port + 6}"
        leader = locked_node(locked, keys, "User:CN=broker")
        gateway.start()
        admin = locked.admin.through(gateway.address)
        grant(admin, (CLUSTER, "kafka-cluster"), "ANONYMOUS", CLUSTER_ACTION)
        leader.start()
        admin.create_topic("t", [[leader.id]])
        yield locked, gateway, leader, admin


@case(needs=NOTHING)
def no_caller_gets_more_rights_at_another_broker_than_its_own(cluster):
    keys = cluster.work / "gateway-keys"
    token = make_keys(keys)
    tls = ssl.create_default_context(cafile=keys / "cert.pem")
    with two_locked_brokers(cluster, keys) as (locked, gateway, leader, admin):
        command = [locked.binary, "user", "add", "sam", "-b", gateway.address]
        subprocess.run(command, input=PASSWORD.encode(), stdout=subprocess.DEVNULL, check=True)
        for operation in (READ, WRITE):
            grant(admin, (TOPIC, "t"), "ada", operation, Host="127.0.0.2", PermissionType=DENY)
            for user in ("ada", "sam", "tom"):
                grant(admin, (TOPIC, "t"), user, operation)
        for value, login in enumerate((basic("ada"), basic("sam"), f"Bearer {token}")):
            caller = Caller(gateway, login, tls)
            lib.wait_until(lambda it=caller, value=value: it.write("t", 0, value) == 200, "a write")
            assert caller.read("t") == list(range(value + 1))
        # The leader sees the gateway's address, from which ada may do both.
        elsewhere = Caller(gateway, basic("ada"), tls, source="127.0.0.2")
        # The gateway's own listener would let this one do anything.
        for denied in (elsewhere, Caller(gateway, basic("local"), tls)):
            assert (denied.write("t", 0, 9), denied.read("t")) == (403, 403)
        assert Caller(gateway, basic("ada"), tls).read("t") == [0, 1, 2]
        assert PASSWORD not in gateway.said()
        check_deleted_user(locked, gateway, leader, keys)
        assert Caller(gateway, basic("sam"), tls).read("t") == 401
        check_certificates(gateway, keys, tls)


def check_deleted_user(cluster, gateway, leader, keys):
    """A user is deleted through one broker, and every broker closes that user's connections."""
    login = cluster.work / "sam.properties"
    login.write_text(
        f"security.protocol=SASL_SSL\nssl.ca.location={keys}/cert.pem\n"
        f"sasl.mechanism=SCRAM-SHA-256\nsasl.username=sam\nsasl.password={PASSWORD}\n"
    )
    follow = [cluster.binary, "consume", "t", "--from", "earliest", "--follow"]
    follow += ["-b", f"127.0.0.1:{gateway.port + 1}", "--command-config", login]
    with subprocess.Popen(follow, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as consumer:
        try:
            assert consumer.stdout.readline() == b"0\n"
            delete = [cluster.binary, "user", "delete", "sam", "-b", gateway.address]
            subprocess.run(delete, stdout=subprocess.DEVNULL, check=True)
            for node in (gateway, leader):
                node.wait_to_say('closed the connections of deleted "User:sam"')
        finally:
            consumer.kill()


def check_certificates(gateway, keys, tls):
    """The leader would let the gateway's certificate do anything."""
    assert gateway.stop() == 0
    gateway.settings += ["uringlog.rest.listener=CERT", "uringlog.allow.less.security=true"]
    anonymous = Caller(gateway.start(), tls=tls)
    assert (anonymous.write("t", 0, 9), anonymous.read("t")) == (403, 403)
    tls.load_cert_chain(keys / "cert.pem", keys / "key.pem")
    code, text = anonymous.ask("/topics/t/records")
    assert code == 403 and "client certificate" in text, text
    assert gateway.stop() == 0
    gateway.settings.append("listener.name.cert.ssl.client.auth=required")
    assert "name a listener with SASL" in gateway.refusal()
