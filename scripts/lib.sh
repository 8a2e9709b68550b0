# Shared by the scripts here; sets $top to the repository's root.

top=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/uringlog

# The comment at the head of the script that runs.
usage() { sed -n '1d; /^#/!q; s/^# \{0,1\}//p' "$0"; }

# Says what is missing and how to get it, and stops.
missing() {
  echo "missing: $1" >&2
  echo "  get it by: $2" >&2
  exit 3
}

# Reports a test or suite that this host cannot run: NAME REASON. `scripts/test` counts the file's lines.
skip() {
  echo "skipped: $1: $2"
  printf '%s\t%s\n' "$1" "$2" >>"${TEST_SKIPS:-/dev/null}"
}

# Ends a suite that this host cannot run: NAME REASON.
skip_suite() {
  skip "$@"
  echo "0 passed, 0 failed, 1 skipped"
  exit 0
}

# Installs Debian packages when this can be done without asking.
install_debian() {
  local absent=()
  for package in "$@"; do
    dpkg -s "$package" >/dev/null 2>&1 || absent+=("$package")
  done
  [ ${#absent[@]} -eq 0 ] && return 0
  if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
    missing "packages ${absent[*]}" "apt-get install ${absent[*]} (as root)"
  fi
  apt-get update -qq || true
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${absent[@]}" >/dev/null ||
    missing "packages ${absent[*]}" "apt-get install ${absent[*]}"
}

# Linux, a C compiler (zstd is C) and Rust; a rustup fetches the right version by itself.
need_rust() {
  [ "$(uname -s)" = Linux ] || missing "Linux, this is $(uname -s)" "a Linux host or virtual machine; io_uring is Linux's own"
  [ -x "$HOME/.cargo/bin/cargo" ] && PATH="$HOME/.cargo/bin:$PATH"
  command -v cc >/dev/null || install_debian gcc libc6-dev
  local wanted found
  wanted=$(rust_version)
  command -v cargo >/dev/null ||
    missing "cargo, Rust $wanted or newer" "rustup: curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh"
  # Asked in the repository, where rust-toolchain.toml counts.
  found=$(cd "$top" && cargo --version | sed -n 's/^cargo \([0-9.]*\).*/\1/p')
  [ -n "$found" ] || missing "a cargo that runs (see its message above)" "rustup toolchain install $wanted"
  [ "$(printf '%s\n' "$wanted" "$found" | sort -V | head -1)" = "$wanted" ] ||
    missing "Rust $wanted or newer, $(command -v cargo) is $found" "rustup (https://rustup.rs), or a newer package"
}

# Rust with its linters, and for root the programs that make file systems.
need_test_tools() {
  need_rust
  for part in fmt clippy; do
    cargo "$part" --version >/dev/null 2>&1 || rustup component add rustfmt clippy ||
      missing "cargo $part" "rustup component add rustfmt clippy"
  done
  # Tests of direct writes make file systems of their own, which only root can mount. Many hosts
  # also let only root trace a server.
  if [ "$(id -u)" = 0 ]; then
    command -v mkfs.ext4 >/dev/null || install_debian e2fsprogs
    command -v mkfs.xfs >/dev/null || install_debian xfsprogs
    command -v strace >/dev/null || install_debian strace
  fi
}

# Builds the server into a folder of the target directory: `debug` or `release`. It runs cargo in
# the repository, where rust-toolchain.toml counts.
build_server() (
  cd "$top" || exit
  case $1 in
    release) cargo build --release --bin uringlog ;;
    # With an example, cargo selects the features that `cargo test` does, so both share the build.
    debug) cargo build --bin uringlog --example embed ;;
  esac
)

rust_version() { sed -n 's/^rust-version = "\(.*\)"/\1/p' "$top/Cargo.toml" | head -1; }
crate_version() { sed -n 's/^version = "\(.*\)"/\1/p' "$top/Cargo.toml" | head -1; }

# Where cargo has unpacked a dependency: NAME-VERSION.
crate_folder() {
  local found=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$1")
  echo "${found[0]}"
}

# Puts programs from PyPI on the PATH, in a virtual environment of the cache: NAME PACKAGE==VERSION ...
need_python_tools() {
  local venv=$cache/$1
  shift
  if [ "$(cat "$venv/.installed" 2>/dev/null)" != "$*" ]; then
    python3 -c 'import venv, ensurepip' 2>/dev/null || install_debian python3 python3-venv
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check "$@" || missing "$*" "access to PyPI"
    echo "$*" >"$venv/.installed"
  fi
  PATH=$venv/bin:$PATH
}

# Puts programs from conda-forge on the PATH, in an environment of the cache: NAME PACKAGE=VERSION ...
need_conda_tools() {
  local prefix=$cache/$1
  shift
  if [ "$(cat "$prefix/.installed" 2>/dev/null)" != "$*" ]; then
    command -v micromamba >/dev/null || missing micromamba "https://mamba.readthedocs.io"
    rm -rf "$prefix"
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@" ||
      missing "$*" "access to conda-forge"
    echo "$*" >"$prefix/.installed"
  fi
  PATH=$prefix/bin:$PATH
}

# Sets the array `python` to the command with which an interpreter runs a module of tests/system.
# Bytecode is kept for later processes, but not beside the sources.
system_python() {
  unset PYTHONDONTWRITEBYTECODE
  export PYTHONPATH=$top/tests PYTHONPYCACHEPREFIX=$cache/bytecode
  python=("$1" -P -m)
}

# What `cargo build --release` has made.
release_binary() { echo "$(target_dir)/release/uringlog"; }

target_dir() {
  cargo metadata --format-version 1 --no-deps --manifest-path "$top/Cargo.toml" |
    sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p'
}
