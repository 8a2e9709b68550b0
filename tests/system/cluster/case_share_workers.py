"""`consume --share` while the brokers of its group change."""

import json
import subprocess
import tempfile

from system.cluster.cases import LEADING, case
from system.cluster.queues import Queue
from system.support import lib
from system.support.cases import equal


@case(needs=LEADING)
def a_shell_worker_follows_its_leaders_and_coordinators(cluster):
    queue = Queue(cluster, partitions=3).place(1, 2, 3)
    cluster.admin.move(queue.topic, cluster.internal_assignment)
    cluster.admin.elect(queue.topic)
    line = [cluster.binary, "consume", queue.topic, "--share", queue.group, "-b", cluster.bootstrap]
    describe = [cluster.binary, "group", "describe", queue.group, "--json", "-b", cluster.bootstrap]
    steps = (lambda: None, lambda: queue.place(2, 2, 2), cluster.node(2).kill)
    with subprocess.Popen([*line, "-F", "--format=%p:%o\\n"], stdout=subprocess.PIPE) as worker:
        try:
            for offset, step in enumerate(steps):
                step()
                for index in range(3):
                    queue.fill(1, index)
                missing = {b"%d:%d\n" % (index, offset) for index in range(3)}
                while missing:
                    missing.discard(printed := worker.stdout.readline())
                    assert printed, "the worker has ended"
            worker.terminate()
            worker.communicate(timeout=lib.DEADLINE_S)
        finally:
            worker.kill()
    equal(lib.run(line).returncode, 0)
    [found] = json.loads(lib.run(describe).stdout)
    equal((found["lag"], found["members"]), (0, 0))
    cluster.restore()


@case(needs=LEADING)
def jobs_of_several_leaders_run_at_once_and_are_accepted_by_each(cluster):
    queue = Queue(cluster, partitions=3).place(1, 2, 3)
    for index in range(3):
        queue.fill(2, index)
    line = [cluster.binary, "consume", queue.topic, "--share", queue.group, "-b", cluster.bootstrap]
    with tempfile.TemporaryDirectory() as begun:
        job = f"cd {begun}; touch $URINGLOG_PARTITION.$URINGLOG_OFFSET"
        job += "; until [ $(ls | wc -l) = 6 ]; do sleep 0.1; done"
        done = lib.run([*line, "-Fn", "6", "--jobs", "6", "--exec", job], timeout=lib.DEADLINE_S)
    equal((done.returncode, done.stderr), (0, b""))
    equal(lib.run(line).stdout, b"")
