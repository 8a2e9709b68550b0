# The test of the .deb, in a Debian that systemd-nspawn boots; sourced by run.

debian=$cache/debian-bookworm

# From the mirror that this host's apt uses.
fetch_debian() {
  local mirror
  install_debian systemd-container debootstrap
  [ ! -e "$debian/.complete" ] || return 0
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sed -n 1p)
  rm -rf --one-file-system "$debian"
  debootstrap --variant=minbase --include=systemd,systemd-sysv bookworm "$debian" $mirror >/dev/null &&
    touch "$debian/.complete"
}

# The machine runs in-debian as its only job, and ends with its status.
deb_under_systemd() {
  cp -a "$debian" machine
  cp dist/uringlog_*.deb machine/root/uringlog.deb
  install "$here/in-debian" machine/root
  cat >machine/etc/systemd/system/check.service <<'UNIT'
[Unit]
SuccessAction=exit
FailureAction=exit

[Service]
Type=oneshot
ExecStart=/root/in-debian
StandardOutput=file:/root/log
UNIT
  timeout 180 systemd-nspawn --quiet --directory machine --private-network --register=no --keep-unit \
    --system-call-filter='io_uring_setup io_uring_enter io_uring_register' --console=pipe \
    --boot -- --unit=check.service </dev/null >console 2>&1 || true
  [ "$(tail -1 machine/root/log)" = passed ] || { tail -30 console machine/root/log; false; }
}
