"""A locked server as promtool, Prometheus and Chromium see it: outside_tools.py BINARY."""

import contextlib
import html
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.parse
import urllib.request
from pathlib import Path

from system.support import lib, nodes

HERE = Path(__file__).parent
SHIPPED = lib.ROOT / "packaging" / "monitoring"
TOKEN = "s3cret"
GROUP = '<img src=x onerror="alert(1)">\\ 出発\n# EOF'
PATIENCE_SECONDS = 120


def free_address():
    return f"127.0.0.1:{lib.free_port(1)}"


def run(*words, text=""):
    done = subprocess.run(
        words, input=text, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False
    )
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def get(address):
    request = urllib.request.Request(f"http://{address}")
    request.add_header("Authorization", f"Bearer {TOKEN}")
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(request, timeout=PATIENCE_SECONDS) as answer:
        return answer.read().decode()


def wait_for(what, find):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if found := find():
                return found
        time.sleep(0.1)
    raise TimeoutError(what)


class OutsideTools(unittest.TestCase):
    @classmethod
    def start(cls, *words):
        process = subprocess.Popen(words, cwd=cls.home, stdout=subprocess.DEVNULL)
        cls.addClassCleanup(process.wait)
        cls.addClassCleanup(process.kill)

    @classmethod
    def setUpClass(cls):
        home = tempfile.TemporaryDirectory()
        cls.addClassCleanup(home.cleanup)
        cls.home, cls.http, kafka = Path(home.name), free_address(), free_address()
        os.environ.update(URINGLOG_BOOTSTRAP=kafka, URINGLOG_HTTP_TOKEN=TOKEN)
        program = Path(sys.argv[1]).resolve()
        settings = ["journal.bytes=4194304", "log.initial.task.delay.ms=3600000"]
        settings += ["uringlog.retention.groups=holder:held"]
        request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -days 99 -keyout -"
        (cls.home / "tls.pem").write_text(run(*request.split()))
        settings += [f"listeners=PLAINTEXT://{kafka},SSL://127.0.0.1:0"]
        settings += [f"ssl.keystore.location={cls.home}/tls.pem"]
        # The hub is a port that refuses connections.
        hub = cls.enterClassContext(socket.socket())
        hub.bind(("127.0.0.1", 0))
        settings += [f"uringlog.forward.bootstrap.servers=127.0.0.1:{hub.getsockname()[1]}"]
        settings += ["uringlog.forward.topics=outgoing"]
        server = nodes.Uringlog(cls.home, program, {"listen": kafka, "http": cls.http}, settings)
        cls.enterClassContext(server).start()
        wait_for("the server", lambda: get(f"{cls.http}/readyz"))
        limits = ["--config=segment.bytes=1048576", "--config=retention.bytes=1500000"]
        run(program, "topic", "create", "t", "--partitions=1", *limits)
        run(program, "topic", "create", "held", "--partitions=1", *limits)
        run(program, "produce", "t", text=("x" * 600_000 + "\n") * 5)
        run(program, "group", "reset", GROUP, "--topic=t", "--to-earliest", "--execute")

    def test_promtool_accepts_the_metrics(self):
        run("promtool", "check", "metrics", text=get(f"{self.http}/metrics"))

    def test_released_names_and_those_of_the_alerts_exist(self):
        exported = set(re.findall(r"(?m)^\w+", get(f"{self.http}/metrics")))
        for file in [HERE / "names-0.1.0.txt", SHIPPED / "alerts.yml"]:
            named = set(re.findall(r"(?:uringlog|process)_\w+", file.read_text()))
            self.assertGreater(len(named), 10)
            self.assertEqual(named - exported, set())

    def test_every_alert_fires(self):
        self.check_alerts(SHIPPED / "alerts.yml", HERE / "alerts_test.yml")

    def test_every_alert_of_a_cluster_fires(self):
        self.check_alerts(SHIPPED / "cluster-alerts.yml", HERE / "cluster_alerts_test.yml")

    def check_alerts(self, rules, cases):
        run("promtool", "check", "rules", rules)
        run("promtool", "test", "rules", cases)
        for alert in re.findall(r"alert: (\w+)", rules.read_text()):
            self.assertIn(f'alertname="{alert}"', cases.read_text())

    def test_prometheus_scrapes_and_every_panel_has_data(self):
        job = {
            "job_name": "uringlog",
            "scrape_interval": "1s",
            "authorization": {"credentials": TOKEN},
            "static_configs": [{"targets": [self.http]}],
        }
        (self.home / "jobs.yml").write_text(json.dumps({"scrape_configs": [job]}))
        address = free_address()
        options = ["--config.file=jobs.yml", "--storage.tsdb.path=tsdb", "--log.level=error"]
        self.start("prometheus", f"--web.listen-address={address}", *options)

        def query(text):
            answer = get(f"{address}/api/v1/query?query={urllib.parse.quote(text)}")
            return json.loads(answer)["data"]["result"]

        wait_for("two scrapes", lambda: query("sum_over_time(up[5m]) > 2"))
        [lag] = query("uringlog_group_lag_records")
        self.assertEqual((lag["metric"]["group"], lag["value"][1]), (GROUP, "5"))
        text = (SHIPPED / "dashboard.json").read_text().replace("$instance", self.http)
        dashboard = json.loads(text.replace("$topic", "t").replace("$__rate_interval", "5m"))
        for panel in dashboard["panels"]:
            for target in panel["targets"]:
                self.assertTrue(query(target["expr"]), target["expr"])
        # A standalone server has none of these series, but Prometheus refuses a wrong query.
        text = (SHIPPED / "cluster-dashboard.json").read_text().replace("$__rate_interval", "5m")
        for panel in json.loads(text)["panels"]:
            for target in panel["targets"]:
                self.assertEqual(query(target["expr"]), [])

    def test_the_page_draws_segments_and_names_stay_text(self):
        page = run(
            "chromium",
            "--headless",
            "--no-first-run",
            *(f"--disable-{it}" for it in ["gpu", "background-networking", "component-update"]),
            *(["--no-sandbox"] if os.geteuid() == 0 else []),
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            f"--user-data-dir={self.home}/browser",
            "--virtual-time-budget=1500",
            "--dump-dom",
            f"http://anybody:{TOKEN}@{self.http}/",
        )
        self.assertIn(html.escape(GROUP.replace("\n", "\\n"), quote=False), page)
        self.assertNotIn("<img", page)
        bars = re.findall(r'<i class="(\w+)" [^>]*600\.1', page)
        self.assertEqual(bars, ["due", "due", "kept", "kept", "active"])


if __name__ == "__main__":
    result = unittest.main(argv=sys.argv[:1], exit=False).result
    failed = len(result.errors) + len(result.failures)
    print(f"{max(0, result.testsRun - failed)} passed, {failed} failed")
    sys.exit(failed != 0)
