"""TLS, client certificates and SASL towards the hub."""

from system.clients.security.pki import LEAF, NAMES, Pki
from system.forwarding.brokers import forwarding, free_address, single_kafka
from system.forwarding.trial import assert_forwarded
from system.support import lib
from system.support.cases import case, equal, full_case

USER, PASSWORD = "edge", "a-password-to-hide"
SCRAMS = ("SCRAM-SHA-256", "SCRAM-SHA-512")
MODULES = "org.apache.kafka.common.security"
TOPIC, LITERAL, WRITE, ALLOW = 2, 3, 4, 3


class SecuredHub:
    """A hub with the listeners SSL and SASL_SSL. Gateways get only the right to write."""

    def __init__(self, trial):
        self.trial = trial
        self.pki = Pki(trial.work)
        self.pki.authority("ca")
        self.pki.authority("other-ca")
        self.pki.issue("hub", extensions=f"{LEAF}\n{NAMES}")
        self.pki.issue(USER)
        self.pki.issue("stranger", by="other-ca")
        self.addresses = {"SSL": free_address(), "SASL_SSL": free_address()}
        self.listeners = [f"{name}://{address}" for name, address in self.addresses.items()]
        self.broker = None

    def settings(self):
        plain = f'{MODULES}.plain.PlainLoginModule required user_{USER}="{PASSWORD}";'
        scram = f"{MODULES}.scram.ScramLoginModule required;"
        return [
            "ssl.keystore.type=PEM",
            f"ssl.keystore.location={self.pki.folder / 'hub.pem'}",
            "ssl.truststore.type=PEM",
            f"ssl.truststore.location={self.pki.folder / 'ca.crt'}",
            "listener.name.ssl.ssl.client.auth=required",
            "ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/",
            f"sasl.enabled.mechanisms=PLAIN,{','.join(SCRAMS)}",
            f"listener.name.sasl_ssl.plain.sasl.jaas.config={plain}",
            *(f"listener.name.sasl_ssl.{it.lower()}.sasl.jaas.config={scram}" for it in SCRAMS),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
        ]

    def start_uringlog(self):
        broker = self.trial.server()
        listeners = ",".join([f"PLAINTEXT://{broker.address}", *self.listeners])
        broker.flags["listen"] = None
        broker.configure_by_file([f"listeners={listeners}", *self.settings()])
        return self.start(broker)

    def start_kafka(self):
        broker = single_kafka(self.trial.work / "kafka", self.settings(), self.listeners)
        return self.start(self.trial.enter_context(broker))

    def start(self, broker):
        self.broker = broker.start()
        command = [self.trial.binary, "user", "add", USER, "--bootstrap", broker.address]
        added = lib.run(command, PASSWORD.encode())
        assert added.returncode == 0, added
        return self

    def allow_writes(self, topic):
        acl = {"ResourceType": TOPIC, "ResourceName": topic, "ResourcePatternType": LITERAL}
        acl |= {
            "Principal": f"User:{USER}",
            "Host": "*",
            "Operation": WRITE,
            "PermissionType": ALLOW,
        }
        equal(self.broker.ask("CreateAcls", 3, Creations=[acl]).Results[0].ErrorCode, 0)

    def writer(self, protocol, is_allowed=True, **security):
        """Starts a gateway that logs in with these settings, and writes some records to it."""
        trial = self.trial
        topic = trial.topic(self.broker)
        if is_allowed:
            self.allow_writes(topic)
        security = {
            "security_protocol": protocol,
            "ssl_ca_location": trial.work / "ca.crt",
        } | security
        providers = [
            "config.providers=env",
            "config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
        ]
        gateway = trial.gateway(self.addresses[protocol])
        gateway.environment["HUB_PASSWORD"] = PASSWORD
        gateway.verbosity = 2
        gateway.configure_by_file([*providers, *forwarding(**security)]).start()
        gateway.create(topic)
        writer = trial.writer(gateway, topic)
        writer.write(20)
        return writer

    def login(self, mechanism, password=PASSWORD, **more):
        sasl = {"sasl_mechanism": mechanism, "sasl_username": USER, "sasl_password": password}
        return self.writer("SASL_SSL", **sasl, **more)

    def assert_refused(self, writer):
        writer.gateway.wait_for_metric("forward_problems", 1)
        equal(self.broker.ends(writer.topic), [0])


def assert_hidden(gateway, secret):
    backup = gateway.work / "backup"
    gateway.run("backup", gateway.data, backup)
    shown = [gateway.page("/"), gateway.page("/metrics"), gateway.said()]
    shown.append(gateway.run("config", "describe", "broker/1", "--all"))
    equal([text for text in shown if secret in text], [])
    # A running server renames files, which the search would then miss.
    equal(gateway.stop(), 0)
    files = [path for top in (gateway.data, backup) for path in top.rglob("*") if path.is_file()]
    equal([path for path in files if secret.encode() in path.read_bytes()], [])


def check_logins(hub):
    for mechanism, password in zip(("PLAIN", *SCRAMS), (PASSWORD, PASSWORD, "${env:HUB_PASSWORD}")):
        writer = hub.login(mechanism, password)
        assert_forwarded(writer, hub.broker)
    assert_hidden(writer.gateway, PASSWORD)
    wrong = hub.login("PLAIN", "a-wrong-password")
    hub.assert_refused(wrong)
    assert_hidden(wrong.gateway, "a-wrong-password")
    hub.assert_refused(hub.login("PLAIN", ssl_ca_location=hub.pki.folder / "other-ca.crt"))


def check_certificate_and_right(hub):
    """Both remedies work without a restart of the gateway."""
    pki = hub.pki
    key_store = pki.write("gateway.pem", pki.read("stranger.pem"))
    writer = hub.writer("SSL", ssl_keystore_location=key_store)
    hub.assert_refused(writer)
    pki.write("gateway.pem", pki.read(f"{USER}.pem"))
    assert_forwarded(writer, hub.broker)
    writer = hub.writer("SSL", is_allowed=False, ssl_keystore_location=key_store)
    hub.assert_refused(writer)
    hub.allow_writes(writer.topic)
    assert_forwarded(writer, hub.broker)


@case
def uringlog_as_the_hub_takes_certificates_and_passwords(trial):
    hub = SecuredHub(trial).start_uringlog()
    check_logins(hub)
    check_certificate_and_right(hub)


@full_case
def kafka_as_the_hub_takes_certificates_and_passwords(trial):
    hub = SecuredHub(trial).start_kafka()
    check_logins(hub)
    check_certificate_and_right(hub)
