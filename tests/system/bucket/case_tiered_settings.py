"""The settings of tiered storage, the sources of its keys, and its monitoring."""

import http.server
import json
import threading
import urllib.request

from system.bucket import proxy, tiered
from system.bucket.source import FIRST_DAY_MS
from system.bucket.store import ACCESS_KEY, BUCKET, REGION, SECRET_KEY
from system.bucket.tiered import TieredServer
from system.bucket.trial import SECRETS
from system.support import lib, raw, record_batch
from system.support.cases import case, equal, full_case

STORAGE = "rsm.config.storage"
ROLES = "/latest/meta-data/iam/security-credentials/"


def monitored(trial, **flags):
    return TieredServer(trial, http=f"127.0.0.1:{lib.free_port(1)}", **flags)


def get(server, path):
    with urllib.request.urlopen(f"http://{server.flags['http']}/{path}") as answer:
        text = answer.read().decode()
    equal([it for it in SECRETS if it in text], [])
    return text


def status(server):
    return json.loads(get(server, "status?match=events"))


def metric(server, name):
    lines = get(server, "metrics").splitlines()
    return int(dict(it.rsplit(" ", 1) for it in lines)[f"uringlog_{name}"])


def wait_for_metric(server, name, value):
    line = f"uringlog_{name} {value}"
    server.wait_until(lambda: line in get(server, "metrics").splitlines(), line)


def status_after_eviction(server):
    """The monitor shows a slow shard's earlier figures, so this waits for the new local start."""
    wanted = server.wait_until_evicted().bases()

    def look():
        found = status(server)
        starts = [it["remote"]["local_start"] for it in found["partitions"] if it.get("remote")]
        return starts == wanted and found

    return server.wait_until(look, "the eviction in the status")


def wait_for_problem(server, words):
    server.wait_until(lambda: words in str(status(server)["problems"]), words)


def keys(secret):
    return f"{STORAGE}.aws.access.key.id={ACCESS_KEY}\r\n{STORAGE}.aws.secret.access.key={secret}"


def aiven_settings(trial, endpoint):
    return f"""\ufeffremote.log.storage.system.enable=true
        remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager
        rsm.config.key.prefix={trial.prefix}/
        {STORAGE}.backend.class=io.aiven.kafka.tieredstorage.storage.s3.S3Storage
        {STORAGE}.s3.bucket.name={BUCKET}
        {STORAGE}.s3.region={REGION}
        {STORAGE}.s3.endpoint.url={endpoint}
        {STORAGE}.s3.path.style.access.enabled=true
        """.replace("\n", "\r\n")


@case
def changes_of_configs_follow_kafkas_rules(trial):
    server = TieredServer(trial, "log.local.retention.ms=1h", "log.retention.ms=1d")
    server.start().create_tiered()
    on, off = (f"--config=remote.storage.enable={it}" for it in ("true", "false"))
    alter, compact = "topic alter events", "cleanup.policy=compact"

    def check(*steps):
        for line, refusal in steps:
            trial.run(*line.split(), "-b", server.address).ends(1 if refusal else 0, refusal)

    check(
        (f"topic create other {on} --config={compact}", "compacted"),
        (f"{alter} --config={compact},delete", "compacted"),
        (f"config set brokers log.{compact}", "tiered topic events"),
        (f"{alter} --config=cleanup.policy=delete", ""),
        (f"config set brokers log.{compact}", ""),
        (f"{alter} --unset=cleanup.policy", "compacted"),
        ("topic create other", ""),
        (f"topic alter other {on}", "compacted"),
        (f"{alter} --config=retention.ms=59m", "value 3600000 for configuration local.retention"),
        (f"{alter} --config=local.retention.ms=-1", "set retention.ms=-1 for no limit there"),
        (f"{alter} --config=remote.log.copy.disable=true", "set local.retention.bytes to -2"),
        (f"{alter} {off}", "remote.log.delete.on.disable=true"),
        (f"{alter} --unset=remote.storage.enable", "remote.log.delete.on.disable=true"),
    )
    server.flags["remote"] = None
    server.restart()
    check(
        (f"{alter} --config=retention.ms=1h", ""),
        (f"{alter} {off} --config=remote.log.delete.on.disable=true", ""),
        (f"{alter} {on}", "--remote s3://"),
    )


@case
def the_monitor_shows_sizes_an_outage_and_a_missing_bucket(trial):
    server = monitored(trial).start().create_tiered(configs={"retention.bytes": 100_000})
    server.fill(13).wait_until_evicted()
    size = sum(len(trial.store.get(it)) for it in server.objects("log"))
    [row] = status_after_eviction(server)["partitions"]
    equal((row["size_bytes"], row["remote"]["size_bytes"]), (size // 12, size))
    equal((row["log_start"], row["remote"]["local_start"]), (0, 12))
    equal(["only_remote" in it for it in row["segments"]], [True, True, True, False])
    equal(row["deletes_next"]["segments"]["base_offset"], 0)
    equal(metric(server, "remote_uploaded_bytes_total"), size)
    [described] = server.cli("topic", "describe", "events")[0]["partitions"]
    equal((described["local_start_offset"], described["last_tiered_offset"]), (12, 11))

    server.proxy.rule = proxy.only(["PUT log"], proxy.error(403, "AccessDenied"))
    wait_for_problem(server.fill(8), "allow them s3:PutObject")
    wait_for_metric(server, "remote_upload_lag_bytes", size // 3 * 2)
    equal(metric(server, 'remote_problems{work="upload"}'), 1)
    assert get(server, "readyz") and get(server, "livez")
    server.proxy.rule = proxy.forward
    remote = status_after_eviction(server)["remote"]
    equal((remote["problems"], remote["upload_lag"]["segments"]), ([], 0))
    assert remote["failures"]["upload"] > 0

    server.flags["remote"] = None
    wait_for_problem(server.restart(), "no bucket for its tiered partitions (events-0)")
    equal(metric(server, "remote_misconfigured_partitions"), 1)
    warning = "no bucket for its tiered"
    equal(server.wait_to_say(warning).said().count(warning), 1)


@full_case
def the_monitor_says_that_a_transaction_holds_the_upload(trial):
    server = monitored(trial).start().create_tiered()
    lib.wait_until(lambda: server.ask(raw.coordinator, "open", 1), "a coordinator")
    producer = server.insist(raw.init_producer, "open", 900_000)
    server.insist(raw.add_partition, "open", *producer, "events", 0)
    batch = record_batch.single(b"x", FIRST_DAY_MS, *producer, 0, is_transactional=True)
    server.insist(raw.produce, "events", 0, batch, "open")
    lag = status(server.fill(9))["remote"]["upload_lag"]
    equal((lag["segments"], lag["held_by_transaction"]), (2, True))
    server.insist(raw.end_transaction, "open", *producer, True)
    equal(status(server.wait_until_evicted())["remote"]["upload_lag"]["held_by_transaction"], False)


def check_new_keys(trial, settings, keys_name):
    """The variables have valid keys and an endpoint that fails, so both must be overridden."""
    file, keys_file = trial.work / "server.properties", trial.work / keys_name
    server = monitored(trial, remote=None, config=file)
    server.proxy.rule = proxy.away
    file.write_text(aiven_settings(trial, f"http://{trial.store.address}") + settings)
    with keys_file.open("a") as out:
        out.write(keys("outdated"))
    wait_for_problem(server.start().create_tiered().fill(5), "rejects the secret access key")
    keys_file.write_bytes(keys_file.read_bytes().replace(b"outdated", SECRET_KEY.encode()))
    equal(server.wait_until_evicted().read_all(), tiered.records(0, 5))
    equal((server.remote_bases(), server.proxy.requests), ([0], []))
    assert "are not taken over" in server.said()
    # `Trial.run` looks for the keys in each output.
    trial.run("config", "describe", "broker/1", "--all", "-b", server.address).ends(0, trial.url)
    trial.run("config", "check", file).ends(0, f"remote: {trial.url}")
    assert ACCESS_KEY not in (server.data / "uringlog-settings.json").read_text()
    for command in (["backup", server.data, trial.url], ["restore", trial.url, trial.work / "new"]):
        equal(trial.run(*command, "--config", file).ends(0).requests, [])
    return file


@case
def keys_in_the_configuration_stay_secret_and_can_be_replaced(trial):
    check_new_keys(trial, "", "server.properties")


@full_case
def keys_in_their_own_file_can_be_replaced(trial):
    file = check_new_keys(trial, f"{STORAGE}.aws.credentials.file={trial.work}/keys", "keys")
    equal(trial.run("doctor", "--config", file).ends(0, trial.url, "from the file").requests, [])


@case
def config_check_judges_the_bucket_without_a_request(trial):
    file, aiven = trial.work / "settings", aiven_settings(trial, trial.proxy.url())
    unused = aiven.replace("system.enable=true", "system.enable=false")
    toml = f'uringlog.remote = "{trial.url}"\nuringlog.remote.delete.delay.ms = "1h"\n'
    for text, code, words in (
        (toml, 0, f"remote: {trial.url}"),
        (toml + 'uringlog.memory.bytes.max = "256MiB"', 0, "uringlog.remote.memory.bytes.max"),
        (toml + "remote.log.manager.copy.max.bytes.per.second = 50", 1, "at least 100000"),
        (toml + "remote.log.storage.system.enable = false", 1, "remove one of them"),
        (f"uringlog.remote=s3://{ACCESS_KEY}:{SECRET_KEY}@logs", 1, "takes no keys"),
        ("remote.log.storage.system.enable=true", 1, "are not taken over"),
        (aiven.replace("http://", f"http://{ACCESS_KEY}:x@"), 1, "takes no keys"),
        (aiven + "rsm.config.encryption.enabled=TRUE", 1, "does not encrypt"),
        (aiven + "rsm.config.compression.enabled=true", 1, "uploaded as they are"),
        (aiven.replace("s3.S3Storage", "gcs.GcsStorage"), 1, "only stores with the S3 API"),
        (aiven + keys(""), 1, "set both"),
        (unused + "rsm.config.encryption.enabled=true", 0, "bucket.name has no effect"),
        (unused + "remote.log.manager.copy.max.bytes.per.second=5", 0, "has no effect"),
        (unused + "remote.log.storage.system.enable=", 0, "has no effect"),
    ):
        file.write_text(text)
        equal(trial.run("config", "check", file).ends(code, words).requests, [])
        trial.run("config", "check", file, "--json").ends(code)


def metadata_service(trial, documents):
    """Starts a mock of IMDSv2 for the trial's commands, and returns the list of requested paths."""
    paths = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_PUT(self):
            self.answer(self.headers["X-aws-ec2-metadata-token-ttl-seconds"] and "ticket")

        def do_GET(self):
            is_allowed = self.headers["X-aws-ec2-metadata-token"] == "ticket"
            self.answer(is_allowed and documents.get(self.path))

        def answer(self, text):
            paths.append(self.path)
            self.send_response_only(200 if text else 404)
            self.end_headers()
            self.wfile.write((text or "").encode())

    mock = trial.enter_context(http.server.HTTPServer(("127.0.0.1", 0), Handler))
    threading.Thread(target=mock.serve_forever, args=(0.02,), daemon=True).start()
    trial.callback(mock.shutdown)
    trial.environment["AWS_EC2_METADATA_SERVICE_ENDPOINT"] = f"http://127.0.0.1:{mock.server_port}/"
    return paths


@case
def an_instance_role_is_used_only_on_request(trial):
    trial.backup(trial.source())
    documents, command = {}, ("restore", trial.url, "--list")
    paths = metadata_service(trial, documents)
    del trial.environment["AWS_ACCESS_KEY_ID"], trial.environment["AWS_SECRET_ACCESS_KEY"]
    trial.run(*command).ends(1, "URINGLOG_REMOTE_INSTANCE_ROLE=true")
    equal(paths, [])
    trial.environment["URINGLOG_REMOTE_INSTANCE_ROLE"] = "true"
    trial.run(*command).ends(1, "attach an IAM role")

    # The store takes its permanent keys only with an empty token.
    issued = {"AccessKeyId": ACCESS_KEY, "SecretAccessKey": SECRET_KEY, "Token": ""}
    documents[ROLES] = "edge\n"
    for year, is_renewed in ((2100, False), (2000, True)):
        documents[f"{ROLES}edge"] = json.dumps(issued | {"Expiration": f"{year}-01-01T00:00:00Z"})
        paths.clear()
        count = len(trial.run(*command).ends(0).requests)
        equal(paths, ["/latest/api/token", ROLES, f"{ROLES}edge"] * (count if is_renewed else 1))
