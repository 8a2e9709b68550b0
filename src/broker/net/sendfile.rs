//! Sends the plain-file engine's large slices from file to socket without a copy.

use std::io;

use rustix::io::Errno;

use crate::net::response::ResponseError;
use crate::shard::ReadSlice;
use crate::shard::runtime::Socket;
use crate::units::{Position, usize_of};

/// Sends a slice. Returns `false`, without having sent anything, if the slice has to be copied.
pub(super) async fn send(
    socket: &Socket,
    slice: &ReadSlice,
    progress: impl Fn(),
) -> Result<bool, ResponseError> {
    let Some(mut file) = slice.hold() else { return Ok(false) };
    let mut at = slice.at.0;
    let end = (slice.at + slice.length).0;
    while at < end {
        file.load_from(Position(at)).await;
        let count = usize_of(end - at);
        match rustix::fs::sendfile(socket, &file.descriptor, Some(&mut at), count) {
            Ok(0) => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            Ok(_) | Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => {
                progress();
                socket.writable().await?;
            }
            // The file system can't splice, or a filter forbids the call.
            Err(Errno::INVAL | Errno::NOSYS | Errno::PERM) if at == slice.at.0 => return Ok(false),
            Err(errno) => return Err(io::Error::from(errno).into()),
        }
    }
    Ok(true)
}
