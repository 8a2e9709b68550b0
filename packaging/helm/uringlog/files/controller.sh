# Runs in a controller's container.
#   controller.sh start           formats an empty volume and becomes the controller
#   controller.sh caught-up       succeeds if this controller is a voter and has the leader's log
#   controller.sh quorum ARG ...  kafka-metadata-quorum.sh with the addresses and certificates filled in
set -euo pipefail
. "${0%/*}/founding.sh"

data=/var/lib/kafka/data/metadata
settings=/tmp/controller.properties
index=${POD_NAME##*-}
# An idle leader appends two records a second, so the lag is not always 0.
lag_max=4

fail() { echo "$*" >&2; exit 1; }
stored() { sed -n "s/^$1=//p" $data/meta.properties; }
tool() { java -Xmx128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp '/opt/kafka/libs/*' "$@"; }
format() { tool kafka.tools.StorageTool format --config $settings --cluster-id="$CLUSTER_ID" "$@"; }

# Kafka wants the key and its certificates in one file.
write_key_store() {
  grep -q 'BEGIN PRIVATE KEY' /etc/tls/tls.key ||
    fail "Apache Kafka needs tls.key as unencrypted PKCS #8. Convert it with 'openssl pkcs8 -topk8 -nocrypt'," \
      "or set privateKey.encoding to PKCS8 in cert-manager."
  (umask 077 && awk 1 /etc/tls/tls.key /etc/tls/tls.crt >/tmp/keystore.pem)
}

start() {
  [ ! -e /etc/tls/tls.key ] || write_key_store
  cat "$here/controller.properties" - >$settings <<END
node.id=$((1000 + index))
advertised.listeners=CONTROLLER://$POD_HOST:$controller_port
END
  if has_data $data; then
    [ "$(stored cluster.id)" = "$CLUSTER_ID" ] ||
      fail "The volume belongs to another cluster than $CLUSTER_ID. To use it, set clusterId=$(stored cluster.id)."
  elif [ "$index" = 0 ] && is_new_cluster; then
    echo "All volumes are empty: founding the cluster $CLUSTER_ID."
    format --standalone
  else
    wait_for_a_controller
    # With a new directory id this controller has no vote until it has the log and the leader has added it.
    echo "Joining the quorum, which needs a majority of its voters."
    format --no-initial-controllers
  fi
  # A restarted pod has a new address, which Java would otherwise learn only after 30 s.
  exec java -XX:MaxRAMPercentage=50 -XX:+ExitOnOutOfMemoryError -Dlog4j2.configurationFile="$here/log4j2.properties" \
    -Dsun.net.inetaddr.ttl=5 -cp '/opt/kafka/libs/*' kafka.Kafka $settings
}

quorum() {
  tool org.apache.kafka.tools.MetadataQuorumCommand --command-config "$here/client.properties" \
    --bootstrap-controller "$(sed -n 's/^controller.quorum.bootstrap.servers=//p' $settings)" "$@"
}

caught_up() {
  (: </dev/tcp/127.0.0.1/$controller_port) 2>/dev/null || fail "The controller does not listen yet; see its log."
  quorum describe --replication | awk -v directory="$(stored directory.id)" -v lag_max=$lag_max '
    $2 == directory && $4 <= lag_max && /Leader|Follower/ { found = 1 }
    END { exit !found }' || fail "The controller is no voter yet, or lags behind the leader."
}

case ${1:-} in
  start) start ;;
  caught-up) caught_up ;;
  quorum) "$@" ;;
  *) fail "usage: controller.sh start | caught-up | quorum ARG ..." ;;
esac
