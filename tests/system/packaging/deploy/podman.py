"""Sets Podman up inside this run's namespaces, and builds the two images under the names that the files use."""

import os
import re
import resource
import shutil
from pathlib import Path

from .commands import PACKAGING, TOP, attempt, run

VERSION = re.search(r'^version = "(.*)"', (TOP / "Cargo.toml").read_text(), re.MULTILINE)[1]


def isolate():
    """Keeps the state of Podman, Helm and kubectl in the current directory, and DNS queries on loopback."""
    assert os.getppid() == 1, "start this through scripts/test deploy-tests, which makes the namespaces"
    work = Path.cwd()
    run("ip", "link", "set", "lo", "up")
    resolver = Path("/etc/resolv.conf").resolve()
    for folder in ("/run", "/dev/shm", "/var/lib/cni", "/var/lib/containers"):
        run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", folder)
    if not resolver.exists():
        resolver.parent.mkdir(parents=True, exist_ok=True)
        resolver.touch()
    Path("resolv.conf").write_text("nameserver 127.0.0.1\noptions timeout:1 attempts:1\n")
    run("mount", "--bind", "resolv.conf", resolver)
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    Path("containers.conf").write_text(f"""
        [containers]
        default_ulimits = ["nofile={files}:{files}", "nproc=4096:4096"]
        log_driver = "k8s-file"
        [engine]
        runtime = "runc"
        cgroup_manager = "cgroupfs"
        events_logger = "file"
        [network]
        network_backend = "cni"
        network_config_dir = "{work}/networks"
    """)
    driver = "vfs" if "overlay" in run("stat", "-f", "-c", "%T", work) else "overlay"
    Path("storage.conf").write_text(f"""
        [storage]
        driver = "{driver}"
        graphroot = "{work}/storage"
        runroot = "/run/storage"
    """)
    path = os.environ["PATH"]
    os.environ.clear()
    os.environ.update(
        PATH=path, HOME=str(work), DISABLE_HC_SYSTEMD="true",
        CONTAINERS_CONF=f"{work}/containers.conf", CONTAINERS_STORAGE_CONF=f"{work}/storage.conf",
        DOCKER_HOST=f"unix://{work}/podman.sock", KUBECONFIG=f"{work}/kubeconfig",
    )


def build_uringlog(binary):
    """Builds the real Containerfile, on a base with the libraries that a release does not need."""
    copy_libraries("libraries", binary)
    import_tree("libraries", "localhost/libraries")
    Path("archive/volume/uringlog").mkdir(parents=True)
    Path("archive/THIRD-PARTY-LICENSES").touch()
    shutil.copy(binary, "archive/uringlog")
    run("cp", TOP / "LICENSE", PACKAGING / "container.toml", "archive")
    run("podman", "build", "--format=docker", "--pull-never", "--layers=false", "--from=localhost/libraries",
        "-f", PACKAGING / "Containerfile", "-t", "docker.io/library/uringlog", "-t", f"uringlog:{VERSION}", "archive")


def build_kafka(jars):
    """Makes a stand-in for apache/kafka: its user and folders, with this host's Java, bash and BusyBox."""
    java = Path(shutil.which("java")).resolve().parents[1]
    run("mkdir", "-p", "kafka/bin", "kafka/etc", "kafka/opt/java", "kafka/opt/kafka/libs")
    run("install", "-dm", "1777", "kafka/tmp")
    run("install", "-d", "-o", "1000", "kafka/var/lib/kafka/data", "kafka/mnt/shared/config")
    for file in (it for folder in ("bin", "conf", "lib") for it in (java / folder).rglob("*") if it.is_file()):
        run("install", "-Dp", file, "kafka/opt/java" / file.relative_to(java))
    copy_libraries("kafka", "/bin/bash", java / "bin/java", java / "lib/server/libjvm.so")
    run("cp", *jars.glob("*.jar"), "kafka/opt/kafka/libs")
    shutil.copy("/bin/bash", "kafka/bin")
    shutil.copy("/bin/busybox", "kafka/bin")
    for applet in set(run("busybox", "--list").split()) - {"busybox"}:
        Path("kafka/bin", applet).symlink_to("busybox")
    Path("kafka/etc/passwd").write_text("appuser:x:1000:1000::/:/bin/bash\n")
    import_tree("kafka", f"docker.io/apache/kafka:{jars.name.removeprefix('kafka-')}", "USER appuser",
                "ENV PATH=/opt/java/bin:/bin", "ENV JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1")


def log_of(container):
    done = attempt("podman", "logs", container)
    return done.stdout + done.stderr


def print_logs():
    for name in run("podman", "ps", "--all", "--format={{.Names}}").split():
        for line in log_of(name).splitlines()[-12:]:
            print(f"{name}: {line[:300]}")


def remove_all():
    run("podman", "pod", "rm", "--all", "--force", "--time=0")
    run("podman", "rm", "--all", "--force", "--time=0")
    run("podman", "volume", "rm", "--all")
    run("podman", "network", "prune", "--force")


def copy_libraries(root, *programs):
    """The loader needs its cache to find those outside the standard folders, such as a compiler's under /opt."""
    for file in ("/etc/ld.so.cache", *re.findall(r"(/\S+) \(0x", attempt("ldd", *programs).stdout)):
        run("install", "-D", file, root + file)


def import_tree(root, name, *changes):
    run("tar", "-C", root, "-cf", "image.tar", ".")
    run("podman", "import", *(f"--change={it}" for it in changes), "image.tar", name)
