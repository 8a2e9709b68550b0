"""Keys, names, certificates and the work directory."""

import ssl
import subprocess

from system.bucket import proxy
from system.bucket.source import large_values
from system.bucket.store import ACCESS_KEY, SECRET_KEY
from system.bucket.trial import FIRST
from system.support import lib
from system.support.cases import case, equal, full_case
from system.support.skips import Skipped


def check_every_command_fails(trial, source, url, *words):
    for command in (("backup", source.data, url), ("restore", url, "restored")):
        run = trial.run(*command).ends(1, *words)
        assert len(run.said.splitlines()) == 1, run.said
    trial.run("doctor", "--remote", url).ends(1, *words)
    assert not (trial.work / "restored").exists()


@case
def a_wrong_key_and_a_missing_bucket_are_named(trial):
    source, right = trial.source(), trial.environment
    trial.backup(source)
    check_every_command_fails(trial, source, "s3://absent/prefix", "absent", "bucket")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        trial.environment = right | {name: right[name] + "X"}
        check_every_command_fails(trial, source, trial.url, "key")
    trial.environment = right
    trial.has_only({1: FIRST})


@case
def a_prefix_may_have_spaces_umlauts_and_signs(trial):
    source = trial.source()
    trial.prefix += "/Köln Süd/größer & a+b=100%20"
    trial.backup(source)
    source.append(b"third")
    trial.run("backup", source.data, f"{trial.url}/").ends(0, trial.url)
    trial.has_only({2: [*FIRST, b"third"]})


@case
def https_needs_a_trusted_certificate(trial):
    source = trial.source()
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 9"
    leaf = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    for name, more in (("ca", ""), ("other", ""), ("store", f"-CA ca.pem -CAkey ca.key {leaf}")):
        command = f"{request} -subj /CN={name} -keyout {name}.key -out {name}.pem {more}"
        subprocess.run(command.split(), cwd=trial.work, check=True, capture_output=True)
    trial.proxy.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    trial.proxy.tls.load_cert_chain(trial.work / "store.pem", trial.work / "store.key")
    trial.refuses(source, "certificate", "AWS_CA_BUNDLE")
    trial.environment["AWS_CA_BUNDLE"] = "other.pem"
    trial.refuses(source, "certificate")
    equal(trial.proxy.requests, [])
    trial.environment["AWS_CA_BUNDLE"] = "ca.pem"
    trial.backup(source)
    trial.has_only({1: FIRST})


@case
def the_files_in_the_home_directory_replace_the_environment(trial):
    source, folder = trial.source(), trial.work / ".aws"
    trial.environment = {"HOME": str(trial.work)}
    equal(trial.try_backup(source).ends(1, "AWS_ACCESS_KEY_ID").requests, [])
    folder.mkdir()
    keys = f"aws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}"
    (folder / "credentials").write_text(f"[other]\n{keys}X\n\n[default]\n{keys}\n", newline="\r\n")
    (folder / "config").write_text("[default]\nregion = eu-west-3\n")
    run = trial.try_backup(source).ends(0)
    equal({it.query["X-Amz-Credential"].split("/")[2] for it in run.requests}, {"eu-west-3"})
    trial.has_only({1: FIRST})
    trial.environment["AWS_PROFILE"] = "other"
    trial.refuses(source, "key")


@case
def neither_traces_nor_quoted_requests_show_a_key(trial):
    """Every `Run` searches its output. This case provokes the output that is most at risk."""

    def quote_request(request):
        return proxy.error(400, "InvalidRequest", request.target.replace("&", "&amp;"))(request)

    source = trial.source()
    trial.environment |= {"RUST_LOG": "trace", "URINGLOG_LOG_LEVEL": "trace"}
    trial.backup(source)
    trial.try_backup(source, rule=quote_request).ends(1, "InvalidRequest")


@case
def the_work_directory_may_be_smaller_than_a_segment(trial):
    # The mount ends with its namespace, even if the suite is killed.
    script = 'mount -t tmpfs -o size=4m tmpfs "$0" && exec "$@"'
    trial.wrapper = ["unshare", "--mount", "sh", "-c", script, trial.tmp]
    if lib.run([*trial.wrapper, "true"]).returncode:
        raise Skipped("mounting a tmpfs needs root")
    source = trial.source()
    source.append(*large_values())
    trial.backup(source)
    source.append(b"last")
    # Only the recovery of a killed server needs a copy of its newest files.
    source.kill()
    trial.refuses(source, "--work-dir")
    trial.backup(source, "--work-dir", trial.work)
    equal(source.start().stop(), 0)
    trial.backup(source, "--recheck")
    trial.has_only({3: [*FIRST, *large_values(), b"last"]})


@full_case
def work_dir_replaces_an_unusable_tmpdir(trial):
    source, file = trial.source(), trial.tmp / "file"
    file.write_text("kept")
    trial.environment["TMPDIR"] = str(file)
    trial.refuses(source, "--work-dir")
    trial.backup(source, "--work-dir", trial.tmp)
    equal(file.read_text(), "kept")
    trial.has_only({1: FIRST})


@case
def doctor_tries_each_operation_and_leaves_nothing(trial):
    command, deny = ("doctor", "--remote", trial.url), proxy.error(403, "AccessDenied")
    run = trial.run(*command).ends(0, trial.url)
    equal({it.kind.split()[0] for it in run.requests}, {"LIST", "PUT", "GET", "DELETE"})
    equal(trial.objects(), {})
    for kind in sorted({it.kind for it in run.requests}):
        trial.run(*command, rule=proxy.only([kind], deny)).ends(1, "AccessDenied")
    # The object that doctor could not delete must not make the prefix a foreign one.
    trial.backup(trial.source())
