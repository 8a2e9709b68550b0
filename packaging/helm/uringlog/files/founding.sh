# Tells a first start from a lost volume. Controllers and the brokers' init containers source this file.
#
# A pod with an empty volume says so on a port until a controller runs. The first controller founds a metadata
# log only if every other pod has said so. Silence never counts, since a pod that is down may have data.

here=${BASH_SOURCE[0]%/*}
controller_port=9093
founding_port=9094

# A container's first process ignores signals that it has no handler for.
trap 'exit 143' TERM

has_data() { [ -e "$1/meta.properties" ]; }

a_controller_runs() {
  local host
  for host in $(<"$here/controllers"); do
    if timeout 3 bash -c ': <"/dev/tcp/$0/$1"' "$host" $controller_port 2>/dev/null; then return 0; fi
  done
  return 1
}

# The answer names the pod, because a stale DNS record may lead to another one.
says_empty() {
  local answer
  answer=$(timeout 3 bash -c 'head -n 1 <"/dev/tcp/$0/$1"' "$1" $founding_port 2>/dev/null) &&
    [ "$answer" = "$1 is empty" ]
}

wait_for_a_controller() {
  echo "The volume is empty. Waiting for a controller; the log of $(head -n 1 "$here/controllers") says more."
  until a_controller_runs; do
    echo "$POD_HOST is empty" | timeout 5 busybox nc -l -p $founding_port >/dev/null || sleep 0.1
  done 2>&1 | sed '/Terminated/d' &
  wait $!
}

# Waits until it is known whether the cluster is new. Answers stay true while no controller runs.
is_new_cluster() {
  local host silent reported= pending
  pending=$(grep -hvxF "$POD_HOST" "$here/controllers" "$here/brokers") || exit
  until a_controller_runs; do
    silent=
    for host in $pending; do says_empty "$host" || silent+=" $host"; done
    [ -n "$silent" ] || return 0
    [ "$silent" = "$reported" ] ||
      echo "The volume is empty, but no new metadata log is founded. These pods have data or do not run:$silent"
    pending=$silent reported=$silent
    sleep 2
  done
  return 1
}
