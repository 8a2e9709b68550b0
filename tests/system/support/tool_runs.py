"""Runs Kafka's tools in one JVM, because a start costs more than most runs."""

import atexit
import functools
import subprocess
import tempfile
from pathlib import Path

from system.support import lib

# A tool that is added here must keep no static state between runs.
CLASSES = {
    "configs": "kafka.admin.ConfigCommand",
    "console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "console-producer": "org.apache.kafka.tools.ConsoleProducer",
    "dump-log": "org.apache.kafka.tools.DumpLogSegments",
    "get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "producer-perf": "org.apache.kafka.tools.ProducerPerformance",
    "topics": "org.apache.kafka.tools.TopicCommand",
    "transactions": "org.apache.kafka.tools.TransactionsCommand",
}


@functools.cache
def jvm():
    """The JVM ends with its input. This process waits for that, so that its CPU time is counted."""
    command = [lib.KAFKA, "java", Path(__file__).with_name("ToolRuns.java")]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    atexit.register(process.communicate)
    lib.AT_EXIT.callback(process.wait)
    lib.AT_EXIT.callback(process.kill)
    return process


def text_file():
    return tempfile.NamedTemporaryFile("r", encoding="utf-8", errors="replace")


def run_into(out, err, tool, arguments, source="/dev/null"):
    """Returns the exit status. `out` and `err` may be the same file."""
    words = source, out.name, err.name, CLASSES[tool], *arguments
    print(*words, sep="\t", file=jvm().stdin, flush=True)
    for line in jvm().stdout:
        # The JVM prints its own warnings here too.
        if line.strip().lstrip("-").isdigit():
            return int(line)
    status = jvm().wait()
    jvm.cache_clear()
    raise ChildProcessError(f"the JVM of {tool} has ended with status {status}")


def run(tool, arguments, stdin=b""):
    """Returns the exit status, the output and the errors."""
    with text_file() as source, text_file() as out, text_file() as err:
        Path(source.name).write_bytes(stdin)
        return run_into(out, err, tool, arguments, source.name), out.read(), err.read()
