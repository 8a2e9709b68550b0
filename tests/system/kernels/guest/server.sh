# The steps of a case for the server, with uringlog's own commands as its clients.

start() {
  : >server.out
  uringlog serve --dir "$directory" --engine "$engine" >>server.out 2>&1 &
  pid=$!
  wait_until grep -q '^ready: ' server.out
  grep -q "^ready: .* engine $engine\$" server.out || fail "the server names another engine"
}

create() {
  start
  uringlog topic create lines --config segment.bytes=1MiB >topic.out 2>&1
}

# Whether a segment starts at or after an offset. Under emulation, asking the server takes seconds.
has_reached() {
  local segment
  for segment in "$directory"/lines-0/*.log; do
    segment=${segment##*/}
    if [ "${segment%.log}" -ge "$1" ]; then return 0; fi
  done
  return 1
}

# Sets `acknowledged` to the number of records that the producer has an answer for: FROM.
append_until_killed() {
  values "$1" | uringlog produce lines --batch-bytes 32768 --wait 10s --json >summary 2>producer.out &
  kill_after_round
  # The producer prints its summary when it gives up.
  wait
  acknowledged=$(sed -nE 's/.*"records": ([0-9]+).*/\1/p' summary)
}

# Recovers the directory, and writes each record's offset and value to a file: FILE.
read_records() {
  start
  grep -q 'the last stop was not clean' server.out || fail "the server has not noticed the kill"
  uringlog consume lines --format '%o %s\n' >"$1" 2>consumer.out
}

stop() {
  kill "$pid"
  wait "$pid" || fail "the server has not stopped in order"
  pid=
}
