# The tests of the two images; sourced by run.

testcontainers_jars=$cache/testcontainers-$(cksum <"$here/pom.xml" | cut -d' ' -f1)

fetch_testcontainers() {
  [ ! -e "$testcontainers_jars/.complete" ] || return 0
  command -v mvn >/dev/null || install_debian default-jdk-headless maven
  mvn -B -q -f "$here/pom.xml" dependency:copy-dependencies -DoutputDirectory="$testcontainers_jars" &&
    touch "$testcontainers_jars/.complete"
}

# With storage of its own, and with options that work inside another container too.
podman_line() {
  line=(podman --runtime runc --storage-driver vfs --cgroup-manager cgroupfs --events-backend file
    --root "$work/storage" --runroot "$work/state" --tmpdir "$work/tmp" --network-config-dir "$work/networks")
}
podman() { local line; podman_line; command "${line[@]}" "$@"; }

# Until a command succeeds, for at most a minute.
await() {
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || { echo "never true: $*" >&2; return 1; }
    sleep 0.1
  done
}

# Copies the files that standard input names into a root file system. The loader needs its cache to find
# libraries outside the standard folders, such as those of a compiler under /opt.
copy_libraries() {
  local file
  for file in /etc/ld.so.cache $(cat); do install -D "$file" "$1$file"; done
}

# A release is static. For another build the bases get its libraries.
build_images() {
  local applet
  copy_libraries base < <(ldd "$binary" 2>/dev/null | grep -o '/[^ ]*')
  tar -C base -c . | podman import --quiet - localhost/libraries >/dev/null
  install -D /bin/bash-static base/bin/bash
  install /bin/busybox base/bin
  for applet in $(busybox --list | grep -vx busybox); do ln -s busybox "base/bin/$applet"; done
  echo root:x:0:0::/:/bin/sh >base/etc/passwd
  tar -C base -c . | podman import --quiet - localhost/shell >/dev/null
  local build=(build --quiet --format docker --pull-never --layers=false --network host)
  podman "${build[@]}" --from localhost/libraries -f "$files/Containerfile" -t minimal "$files" >/dev/null
  podman "${build[@]}" --build-arg BASE=localhost/shell -f "$files/Containerfile.kafka" -t stand-in "$files" >/dev/null

  mkdir secrets
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=broker \
    -addext subjectAltName=DNS:localhost -keyout key.pem -out secrets/cert.pem 2>/dev/null
  cat key.pem secrets/cert.pem >secrets/both.pem
  chmod -R a+rX secrets
}

# The builder's cargo checks that the copied sources are a workspace, and delivers the given binary.
build_from_source() {
  local sysroot
  sysroot=$(cd "$top" && rustc --print sysroot)
  cp -r base builder
  ldd "$sysroot"/bin/{cargo,rustc} | grep -o ' /[^ ]*\|\s/lib[^ ]*' | grep -v "^ $sysroot" | copy_libraries builder
  install -D "$binary" builder/built/uringlog
  install -D /dev/stdin builder/usr/bin/cargo <<'SCRIPT'
#!/bin/sh
PATH=/rust/bin:$PATH cargo metadata --no-deps --format-version 1 >/dev/null &&
  mkdir -p target/release && cp /built/uringlog target/release
SCRIPT
  tar -C builder -c . | podman import --quiet --change ENV=PATH=/usr/bin:/bin - localhost/builder >/dev/null
  podman build --quiet --format docker --pull-never --layers=false --network host --volume "$sysroot:/rust:ro" \
    --build-arg BUILDER=localhost/builder --build-arg BASE=localhost/shell \
    -f "$top/packaging/Containerfile.source" -t from-source "$top" >/dev/null
}

launch() { podman run --detach --pull never --name broker --dns none -p 127.0.0.1:9092:9092 "$@" >/dev/null; }
has_logged() { [[ $(podman logs broker 2>&1) == *"$1"* ]]; }
start() { launch "$@"; await has_logged 'ready: broker'; }
remove() { podman rm --force --volumes --time 0 broker >/dev/null; }
inside() { podman exec broker "$@"; }
produce() { echo "$1" | "$binary" produce greetings "${@:2}" >/dev/null 2>&1; }
holds() { [ "$("$binary" consume greetings "${@:2}" 2>/dev/null | xargs)" = "$1" ]; }
status_of_process() { sed -n "s/^$1:\t\([0-9]*\).*/\1/p" "/proc/$(podman inspect -f '{{.State.Pid}}' broker)/status"; }

# Records outlive a stop and a kill, each time in a new container: USER ENGINE OPTION ... IMAGE.
keeps_records() {
  local user=$1 engine=$2
  shift 2
  start "$@"
  [ "$(status_of_process Uid)" = "$user" ]
  [ "$(status_of_process Seccomp)" = 2 ]
  has_logged "engine $engine"
  podman healthcheck run broker
  produce one
  podman kill --signal HUP broker >/dev/null
  podman stop broker >/dev/null
  [ "$(podman inspect -f '{{.State.ExitCode}}' broker)" = 0 ]
  has_logged 'all data is safe'
  remove
  start "$@"
  produce two
  podman kill broker >/dev/null
  remove
  start "$@"
  has_logged 'not clean'
  holds 'one two'
}

# The image's own check passes without a failed connection in the log, and a frozen server fails it.
is_healthy_though_locked() {
  local before
  before=$(podman logs broker 2>&1)
  podman healthcheck run broker
  [ "$(podman logs broker 2>&1)" = "$before" ]
  podman kill --signal STOP broker >/dev/null
  [[ $(inside "$@" --timeout 200ms 2>&1 || true) == *'no answer came'* ]]
  podman kill --signal CONT broker >/dev/null
}

# With a login, then with client certificates: PREFIX-OF-VARIABLES IMAGE HEALTH-COMMAND ...
on_locked_ports() {
  local prefix=$1 image=$2 protocol options
  shift 2
  for protocol in SASL_SSL SSL; do
    options=(-v "$work/secrets:/etc/kafka/secrets:ro" -e "${prefix}_SSL_KEYSTORE_LOCATION=/etc/kafka/secrets/both.pem"
      -e "${prefix}_LISTENERS=$protocol://:9092" -e "${prefix}_ADVERTISED_LISTENERS=$protocol://localhost:9092")
    printf '%s\n' security.protocol=$protocol ssl.truststore.location=secrets/cert.pem >client.properties
    if [ $protocol = SSL ]; then
      options+=(-e "${prefix}_SSL_CLIENT_AUTH=required" -e "${prefix}_SSL_TRUSTSTORE_LOCATION=/etc/kafka/secrets/cert.pem")
      echo ssl.keystore.location=secrets/both.pem >>client.properties
    else
      options+=(-e "${prefix}_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512" -e URINGLOG_FIRST_USER=ada -e URINGLOG_FIRST_PASSWORD=example)
      printf '%s\n' sasl.mechanism=SCRAM-SHA-512 sasl.username=ada sasl.password=example >>client.properties
    fi
    start "${options[@]}" "$image"
    produce one -b localhost --command-config client.properties
    holds one -b localhost --command-config client.properties
    is_healthy_though_locked "$@"
    remove
  done
}

minimal_keeps_records() { keeps_records 65532 plain-file -v default:/var/lib/uringlog minimal; }

minimal_with_its_seccomp_profile() {
  keeps_records 65532 uring -v profile:/var/lib/uringlog --security-opt "seccomp=$files/seccomp.json" minimal
}

minimal_on_locked_ports() { on_locked_ports URINGLOG minimal uringlog health; }

minimal_tells_its_canonical_name() {
  printf '127.0.0.1 localhost\n127.0.0.5 kafka-0.kafka.example kafka-0\n' >hosts
  start --hostname kafka-0 -v "$work/hosts:/etc/hosts:ro" -e URINGLOG_ADVERTISED_LISTENERS=PLAINTEXT://:9092 minimal
  has_logged 'told to connect to kafka-0.kafka.example:9092'
}

stand_in_keeps_records() {
  keeps_records 1000 plain-file -v kafka:/var/lib/kafka/data -e KAFKA_LOG_DIRS=/var/lib/kafka/data stand-in
}

stand_in_on_locked_ports() { on_locked_ports KAFKA stand-in /etc/kafka/docker/health; }

stand_in_with_a_mounted_file() {
  install -d -m 755 mounted
  printf '%s\n' node.id=7 listeners=PLAINTEXT://:19092 >mounted/server.properties
  chmod 644 mounted/server.properties
  start -v "$work/mounted:/mnt/shared/config:ro" -e KAFKA_NODE_ID=8 --user 4242:0 stand-in
  has_logged 'ready: broker 8 on 0.0.0.0:19092'
  has_logged 'data in /tmp/kafka-logs'
  podman healthcheck run broker
  remove
  chmod 700 mounted
  launch -v "$work/mounted:/mnt/shared/config:ro" stand-in
  await has_logged "can't read the configuration file"
}

stand_in_with_the_checks_of_compose_files() {
  start -e CLUSTER_ID=4L6g3nShT-eMCtK--X86sw stand-in
  has_logged 'data in /tmp/kraft-combined-logs'
  podman exec --interactive broker bash -euo pipefail <<'SCRIPT'
trap 'echo "failed inside: $BASH_COMMAND" >&2' ERR
at=(--bootstrap-server localhost:9092)
[ "$(whoami)" = appuser ]
nc -z localhost 9092
nc -zv -w 2 localhost 9092
if nc -z localhost 9091 2>/dev/null; then false; fi
/opt/kafka/bin/kafka-broker-api-versions.sh "${at[@]}" | grep Produce >/dev/null
[ -z "$(kafka-topics.sh "${at[@]}" --list --exclude-internal)" ]
kafka-topics.sh "${at[@]}" --create --if-not-exists --topic a --partitions 2 --replication-factor 1 >/dev/null
[ "$(/opt/kafka/bin/kafka-topics.sh --list "${at[@]}")" = a ]
echo one | kafka-console-producer.sh "${at[@]}" --topic a 2>/dev/null
[ "$(kafka-console-consumer.sh "${at[@]}" --topic a --from-beginning --max-messages 1 2>/dev/null)" = one ]
kafka-consumer-groups.sh "${at[@]}" --list >/dev/null 2>&1
[ "$(kafka-cluster.sh cluster-id "${at[@]}")" = 'Cluster ID: 4L6g3nShT-eMCtK--X86sw' ]
SCRIPT
}

stand_in_started_as_testcontainers_does() {
  local script=/tmp/testcontainers_start.sh
  launch -e KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094 \
    -e KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT \
    -e KAFKA_PROCESS_ROLES=broker,controller -e KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094 \
    -e KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807 \
    stand-in sh -c "until [ -f $script ]; do sleep 0.1; done; $script"
  printf '%s\n' '#!/bin/bash' 'export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092,BROKER://$(hostname):9093' \
    /etc/kafka/docker/run >start.sh
  chmod 755 start.sh
  # Under another name first, so that the shell never finds half a script.
  podman cp start.sh broker:/tmp/copied
  podman exec --user 0 broker mv /tmp/copied $script
  await has_logged 'Transitioning from RECOVERY to RUNNING'
  produce one
  holds one
  podman healthcheck run broker
}

# Ryuk and the start-up checks are images that would have to be pulled.
stand_in_under_testcontainers() {
  local line
  podman_line
  env "${line[@]}" system service --time 0 "unix://$work/podman.sock" &
  trap "kill $!" EXIT
  await test -S podman.sock
  DOCKER_HOST=unix://$work/podman.sock TESTCONTAINERS_RYUK_DISABLED=true TESTCONTAINERS_CHECKS_DISABLE=true \
    TESTCONTAINERS_HOST_OVERRIDE=127.0.0.1 \
    timeout 120 java -XX:TieredStopAtLevel=1 -Duser.home="$work" -cp "$testcontainers_jars/*" "$here/StandIn.java" \
    localhost/stand-in:latest sh -c 'echo one | "$0" produce t && [ "$("$0" consume t)" = one ]' "$binary"
}

image_from_a_clone_keeps_records() {
  build_from_source
  keeps_records 65532 plain-file -v data:/var/lib/uringlog from-source
}
