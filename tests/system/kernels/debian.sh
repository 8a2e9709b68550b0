# Downloads Debian's kernels and BusyBox into the cache. apt runs with lists of its own, so it needs
# no root and leaves the host's packages alone.

downloads=$cache/kernels

# Runs apt-get or apt-cache for one suite and architecture: SUITE ARCHITECTURE PROGRAM ARGUMENT ...
private_apt() {
  local state=$downloads/apt-$1-$2
  local keyring=/usr/share/keyrings/debian-archive-keyring.gpg
  mkdir -p "$state/lists/partial"
  echo "deb [signed-by=$keyring] ${DEBIAN_MIRROR:-http://deb.debian.org/debian} $1 main" >"$state/sources.list"
  "$3" -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts=- \
    -o Dir::State::Lists="$state/lists" -o Dir::State::status=/dev/null -o Dir::Cache="$state" \
    -o APT::Architecture="$2" -o APT::Architectures="$2" -o Acquire::Languages=none "${@:4}"
}

# Unpacks packages into one folder of the cache, and prints it: SUITE ARCHITECTURE PACKAGE ...
unpack() {
  local folder=$downloads/$3_$2
  local archive
  if [ ! -e "$folder/.complete" ]; then
    rm -rf "$folder"
    mkdir -p "$folder"
    (cd "$folder" && private_apt "$1" "$2" apt-get -qq download "${@:3}" >&2) || return
    for archive in "$folder"/*.deb; do
      dpkg-deb --extract "$archive" "$folder" || return
      rm "$archive"
    done
    touch "$folder/.complete"
  fi
  echo "$folder"
}

# Prints the folder with the current kernel of a suite: SUITE ARCHITECTURE METAPACKAGE.
fetch_kernel() {
  local packages
  private_apt "$1" "$2" apt-get -qq update >&2 || return
  # Newer kernels have their image and their modules in separate packages.
  packages=$(private_apt "$1" "$2" apt-cache depends --recurse --important "$3" |
    grep -E '^linux-(image|binary|modules)-[0-9]' | grep -v unsigned | sort -u) || return
  unpack "$1" "$2" $packages
}

# Prints the folder with a static BusyBox: ARCHITECTURE.
fetch_busybox() {
  private_apt bookworm "$1" apt-get -qq update >&2 || return
  unpack bookworm "$1" busybox-static
}
