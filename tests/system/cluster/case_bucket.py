"""The backups of a cluster's broker in a bucket."""

import os
import shutil
from pathlib import Path

from system.bucket.store import ACCESS_KEY, BUCKET, SECRET_KEY, Store
from system.cluster.case_founding import make_standalone, values
from system.cluster.cases import LEADING, case
from system.cluster.tiering import NO_MINIO
from system.support import lib
from system.support.skips import Skipped

URL = f"s3://{BUCKET}/broker"


@case(needs=LEADING)
def a_running_and_a_stopped_broker_are_restored_as_standalone_servers(cluster):
    if not (minio := shutil.which("minio")):
        raise Skipped(NO_MINIO)
    node, topic = cluster.node(1), cluster.topic([[1, 2]])
    with Store(cluster.work / "store", Path(minio)) as store:
        environment = {name: it for name, it in os.environ.items() if not name.startswith("AWS_")}
        environment |= {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
        environment["AWS_ENDPOINT_URL"] = f"http://{store.start().address}"

        def say(*arguments, status=0):
            done = lib.run([cluster.binary, *map(str, arguments)], env=environment)
            assert done.returncode == status, done
            return (done.stdout + done.stderr).decode()

        cluster.admin.produce(topic, 0, [b"one"])
        assert "no backup of the cluster" in say("backup", node.data, URL, "--keep", 3)
        assert "of broker 1" in say("backup", cluster.node(2).data, URL, status=1)
        cluster.admin.produce(topic, 0, [b"two"])
        assert node.stop() == 0
        say("backup", node.data, URL)
        node.start()
        cluster.admin.wait_for_isr(topic)
        say("backup", node.data, URL)
        for number, expected in ((1, ["one"]), (2, ["one", "two"])):
            restored = make_standalone(cluster.uringlog_broker(1))
            restored.data = cluster.work / f"{topic}-restored-{number}"
            restored.log = restored.data.with_suffix(".log")
            assert "cluster leave" in say("restore", URL, restored.data, "--backup", number)
            say("verify", restored.data)
            say("cluster", "leave", restored.data, "--accept-loss")
            with restored:
                assert values(cluster, restored.start(), topic) == expected
