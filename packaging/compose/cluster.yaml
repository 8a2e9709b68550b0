# Three brokers under three of Apache Kafka's controllers, without a login; docs/deploy.md has more.
#   docker compose -f cluster.yaml up --wait
# Clients on this host connect to 127.0.0.1:9092 to 9094, and other services to broker-1:19092 and so on.
name: uringlog-cluster

x-controllers: &controllers controller-1:9093,controller-2:9093,controller-3:9093

x-node: &node
  restart: unless-stopped
  stop_grace_period: 2m
  cap_drop: [ALL]

x-broker: &broker
  <<: *node
  image: ${URINGLOG_IMAGE:-uringlog}
  # Brokers stop before the controllers, which they need to hand their leaderships over.
  depends_on: [controller-1, controller-2, controller-3]
  healthcheck:
    test: [CMD, uringlog, health]
    interval: 5s
    start_period: 5m
  read_only: true
  security_opt:
    - no-new-privileges
    # The default profile blocks io_uring, and this one allows it.
    # - seccomp=../seccomp.json

x-broker-settings: &broker-settings
  URINGLOG_JOIN: *controllers
  URINGLOG_INITIAL_BROKER_REGISTRATION_TIMEOUT_MS: "300000"
  URINGLOG_LISTENERS: INTERNAL://:19092,HOST://:9092
  URINGLOG_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
  URINGLOG_INTER_BROKER_LISTENER_NAME: INTERNAL
  # Commands in a container can't reach the addresses that the host's clients are told.
  URINGLOG_BOOTSTRAP: 127.0.0.1:19092
  URINGLOG_HTTP: 0.0.0.0:9644
  # The container's host counts as another host, which otherwise gets no status page.
  URINGLOG_METRICS_PUBLIC: "true"
  # Tiered topics need a bucket. Compose takes the values from the shell or from .env.
  # URINGLOG_REMOTE: ${URINGLOG_REMOTE:?}
  # AWS_ACCESS_KEY_ID: ${AWS_ACCESS_KEY_ID:?}
  # AWS_SECRET_ACCESS_KEY: ${AWS_SECRET_ACCESS_KEY:?}
  # AWS_ENDPOINT_URL: ${AWS_ENDPOINT_URL:-}

# The image's own command would format any empty volume as a new cluster. Here only the first controller
# does so, and only while the volume `cluster-id` is empty. Any other empty controller joins the quorum.
x-controller: &controller
  <<: *node
  image: ${KAFKA_IMAGE:-docker.io/apache/kafka:4.3.1}
  security_opt: [no-new-privileges]
  command:
    - bash
    - -euc
    - |
      trap 'exit 143' TERM
      data=/var/lib/kafka/data/metadata id=/mnt/shared/config/cluster-id settings=/tmp/controller.properties
      cat >$$settings <<END
      process.roles=controller
      node.id=10$$NUMBER
      listeners=CONTROLLER://:9093
      advertised.listeners=CONTROLLER://controller-$$NUMBER:9093
      controller.listener.names=CONTROLLER
      controller.quorum.bootstrap.servers=$$CONTROLLERS
      controller.quorum.auto.join.enable=true
      log.dirs=$$data
      default.replication.factor=3
      min.insync.replicas=2
      # Tiered topics need this, as well as a bucket on the brokers.
      # remote.log.storage.system.enable=true
      END
      printf '%s\n' rootLogger=INFO,out appender.out.{type=Console,name=out} \
        appender.out.layout.{type=PatternLayout,pattern='%d %p %m%n'} >/tmp/log4j2.properties
      java=(java -Xmx512m -XX:+ExitOnOutOfMemoryError -Dsun.net.inetaddr.ttl=5 -cp '/opt/kafka/libs/*')
      storage() { "$${java[@]}" kafka.tools.StorageTool "$$@"; }
      if [ -e $$data/meta.properties ]; then
        echo "The volume has a metadata log."
      elif [ $$NUMBER = 1 ] && [ ! -s $$id ]; then
        echo "Founding a new cluster."
        storage format --config $$settings --cluster-id="$$(storage random-uuid)" --standalone
      else
        echo "The volume is empty: this controller copies the log once a majority of the voters runs."
        until [ -s $$id ]; do sleep 1; done
        storage format --config $$settings --cluster-id="$$(cat $$id)" --no-initial-controllers
      fi
      [ -s $$id ] || sed -n 's/^cluster.id=//p' $$data/meta.properties >$$id
      exec "$${java[@]}" -Dlog4j2.configurationFile=/tmp/log4j2.properties kafka.Kafka $$settings

services:
  controller-1:
    <<: *controller
    environment: {NUMBER: "1", CONTROLLERS: *controllers}
    volumes: ["controller-1:/var/lib/kafka/data", "cluster-id:/mnt/shared/config"]
  controller-2:
    <<: *controller
    environment: {NUMBER: "2", CONTROLLERS: *controllers}
    volumes: ["controller-2:/var/lib/kafka/data", "cluster-id:/mnt/shared/config"]
  controller-3:
    <<: *controller
    environment: {NUMBER: "3", CONTROLLERS: *controllers}
    volumes: ["controller-3:/var/lib/kafka/data", "cluster-id:/mnt/shared/config"]
  broker-1:
    <<: *broker
    environment:
      <<: *broker-settings
      URINGLOG_NODE_ID: "1"
      URINGLOG_ADVERTISED_LISTENERS: INTERNAL://broker-1:19092,HOST://127.0.0.1:9092
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644"]
    volumes: ["broker-1:/var/lib/uringlog"]
  broker-2:
    <<: *broker
    environment:
      <<: *broker-settings
      URINGLOG_NODE_ID: "2"
      URINGLOG_ADVERTISED_LISTENERS: INTERNAL://broker-2:19092,HOST://127.0.0.1:9093
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:9645:9644"]
    volumes: ["broker-2:/var/lib/uringlog"]
  broker-3:
    <<: *broker
    environment:
      <<: *broker-settings
      URINGLOG_NODE_ID: "3"
      URINGLOG_ADVERTISED_LISTENERS: INTERNAL://broker-3:19092,HOST://127.0.0.1:9094
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:9646:9644"]
    volumes: ["broker-3:/var/lib/uringlog"]

volumes:
  cluster-id:
  controller-1:
  controller-2:
  controller-3:
  broker-1:
  broker-2:
  broker-3:
