# Fills the folder that becomes a guest's root file system.

# Adds a module after those that it needs, unless the kernel has it built in: ROOT KERNEL_FOLDER NAME.
add_module() {
  local root=$1 kernel=$2 name=${3//-/_}
  local file dependency
  [ ! -e "$root/modules/$name.ko" ] || return 0
  file=$(find "$kernel" -name "${name//_/[-_]}.ko*" -print -quit)
  [ -n "$file" ] || return 0
  for dependency in $(modinfo --field depends "$file" | tr , ' '); do
    add_module "$root" "$kernel" "$dependency"
  done
  # With --force, xz copies a file that is not compressed.
  xz --decompress --stdout --force "$file" >"$root/modules/$name.ko"
  echo "$name" >>"$root/modules/order"
}

# Adds the drivers of the disk: ROOT KERNEL_FOLDER.
add_modules() {
  local name
  install -D /dev/null "$1/modules/order"
  for name in virtio_pci virtio_blk crc32c_generic ext4; do
    add_module "$1" "$2" "$name"
  done
}

# Adds the two programs under test and their shared libraries: ROOT MACHINE BUILD_FOLDER.
add_programs() {
  local root=$1 machine=$2 built=$3
  local library
  mkdir -p "$root/bin" "$root/lib"
  ln -s lib "$root/lib64"
  "$machine-linux-gnu-strip" -o "$root/bin/uringlog" "$built/uringlog"
  "$machine-linux-gnu-strip" -o "$root/bin/store-lines" "$built/examples/store-lines"
  local -A loaders=([x86_64]=ld-linux-x86-64.so.2 [aarch64]=ld-linux-aarch64.so.1)
  for library in "${loaders[$machine]}" libc.so.6 libm.so.6 libgcc_s.so.1; do
    cp "$("$machine-linux-gnu-gcc" -print-file-name="$library")" "$root/lib"
  done
}

# Prints the archive that the kernel unpacks: ROOT.
pack_initramfs() (
  cd "$1"
  chmod -R a+rX .
  find . | cpio --create --format newc --owner 0:0 --quiet
)
