"""A broker that is registered and sends heartbeats, and fetches only when a case says so."""

import contextlib
import os
import threading

from system.cluster.admin import checked, patiently
from system.support import lib
from system.support.protocol import ask

DUPLICATE_BROKER_REGISTRATION = 101
# The controller takes it for caught up, and no controlled shutdown waits for it.
METADATA_OFFSET = 1 << 40


class StandIn:
    """For a `with` statement. It begins fenced."""

    def __init__(self, cluster):
        self.admin, self.controller = cluster.admin, cluster.controllers[0].address
        self.id, self.epoch, self.directory = next(cluster.ids), -1, os.urandom(16)
        self.wants_fence, self.is_over = True, threading.Event()
        self.beats = None

    def __enter__(self):
        self.register()
        return self

    def __exit__(self, *_):
        self.fall_silent()
        self.admin.unregister(self.id)

    def register(self):
        """As a new process that claims no clean stop."""
        features = self.admin.ask(
            "ApiVersions", 4, ClientSoftwareName="a", ClientSoftwareVersion="1"
        )
        fields = {
            "BrokerId": self.id,
            "ClusterId": self.admin.ask("DescribeCluster", 2).ClusterId,
            "IncarnationId": os.urandom(16),
            "Listeners": [{"Name": "PLAINTEXT", "Host": "127.0.0.1", "Port": lib.free_port(1)}],
            "Features": [
                {
                    "Name": it.Name,
                    "MinSupportedVersion": it.MinVersion,
                    "MaxSupportedVersion": it.MaxVersion,
                }
                for it in features.SupportedFeatures
            ],
            "LogDirs": [self.directory],
        }

        def accepted():
            answer = ask(self.controller, "BrokerRegistration", 4, **fields)
            return not checked(answer, [DUPLICATE_BROKER_REGISTRATION]).ErrorCode and answer

        self.epoch = lib.wait_until(accepted, "the old session to end", pause=0.2).BrokerEpoch
        self.wants_fence = True
        self.is_over.clear()
        self.beats = threading.Thread(target=self.beat, daemon=True)
        self.beats.start()

    def beat(self):
        while not self.is_over.wait(0.2):
            fields = {"BrokerId": self.id, "BrokerEpoch": self.epoch, "WantFence": self.wants_fence}
            # A case may pause the controller.
            with contextlib.suppress(OSError):
                ask(
                    self.controller,
                    "BrokerHeartbeat",
                    1,
                    2,
                    CurrentMetadataOffset=METADATA_OFFSET,
                    **fields,
                )

    def fall_silent(self):
        self.is_over.set()
        self.beats.join()

    def unfence(self, leader):
        """Returns when that leader knows."""
        self.wants_fence = False
        view = self.admin.through(leader.address)
        lib.wait_until(lambda: view.is_unfenced(self.id), "the stand-in to be unfenced")

    def fetch(self, leader, topic, offset, broker_epoch=None):
        """The leader's error code for partition 0."""
        named = {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False}
        found = patiently(lambda: checked(ask(leader.address, "Metadata", 12, **named).Topics[0]))
        wanted = [{"FetchOffset": offset, "PartitionMaxBytes": 1 << 20}]
        fields = {
            "ReplicaState": {"ReplicaId": self.id, "ReplicaEpoch": broker_epoch or self.epoch},
            "Topics": [{"TopicId": found.TopicId, "Partitions": wanted}],
        }
        return ask(leader.address, "Fetch", 17, **fields).Responses[0].Partitions[0].ErrorCode

    def confirm(self, leader, topic, offset):
        """Fetches until the leader knows it as a replica."""
        lib.wait_until(lambda: not self.fetch(leader, topic, offset), "the fetch to be taken")
