# The steps of a case for the library, through the program `store-lines`.

# Each run of the program creates the store if necessary, and closes it.
create() { :; }
stop() { :; }

has_reached() { grep -qx "$1" offsets; }

# Sets `acknowledged` to the number of appends that have returned an offset: FROM.
append_until_killed() {
  : >offsets
  values "$1" | store-lines append "$engine" "$directory" >>offsets 2>append.out &
  pid=$!
  kill_after_round
  acknowledged=$(wc -l <offsets)
}

# Recovers the directory, and writes each record's offset and value to a file: FILE.
read_records() { store-lines read "$engine" "$directory" >"$1" 2>read.out; }
