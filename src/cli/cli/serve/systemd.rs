//! Sends the datagrams that systemd waits for under `Type=notify`; see sd_notify(3).

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use crate::logger;

/// A service manager that doesn't read must not keep the server from stopping.
const SEND_WAIT: Duration = Duration::from_secs(5);

/// Sends lines such as `READY=1` to the service manager, if there is one.
pub(super) fn notify(state: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
        return;
    };
    if let Err(error) = send(&name, state) {
        logger::warn!("cannot tell the service manager at NOTIFY_SOCKET={name:?}: {error}");
    }
}

fn send(name: &OsStr, state: &str) -> io::Result<()> {
    let address = match name.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_WAIT))?;
    socket.send_to_addr(state.as_bytes(), &address).map(drop)
}
