//! One command's session with the server. However the session ends, its freeze of the files' names
//! ends with it.

use std::io::{self, BufWriter, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use super::freeze::{self, Freeze, FreezeError};
use super::metadata;
use super::protocol::{Message, OPENED, PartitionPoint, SILENCE_MAX};
use crate::broker::state::commands::ShardCommand;
use crate::internals::fs;
use crate::internals::peer_of;
use crate::shard::Mailbox;

/// The longest time that a command may take to open its files.
const FREEZE_MAX: Duration = Duration::from_secs(20);

/// The bits of a directory's mode that let its group list it and enter it.
const GROUP_READS: u32 = 0o050;

#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error(transparent)]
    Freeze(#[from] FreezeError),
    #[error(transparent)]
    Socket(#[from] io::Error),
}

/// Checks that the command's user may take a backup, and serves the command.
pub fn run(socket: &UnixStream, root: &Path, shards: &[Mailbox<ShardCommand>]) -> io::Result<()> {
    socket.set_read_timeout(Some(SILENCE_MAX))?;
    socket.set_write_timeout(Some(SILENCE_MAX))?;

    let peer = peer_of(socket.as_fd())?;
    let directory = fs::metadata(root)?;
    let server_uid = rustix::process::geteuid().as_raw();
    let is_trusted_user = [0, server_uid, directory.uid()].contains(&peer.uid);
    let group_may_read = directory.mode() & GROUP_READS == GROUP_READS;
    let is_trusted_group = peer.gid == directory.gid() && group_may_read;

    let mut out = BufWriter::new(socket);
    let last_message = if is_trusted_user || is_trusted_group {
        match serve(socket, &mut out, shards) {
            Ok(()) => Message::Released,
            Err(SessionError::Freeze(error)) => Message::Retry(error.to_string()),
            Err(SessionError::Socket(error)) => return Err(error),
        }
    } else {
        Message::Refused(format!(
            "user {} may not back it up: run the command as user {server_uid}, as root, or with \
             the directory's group as primary group",
            peer.uid
        ))
    };
    write_message(&mut out, &last_message)?;
    out.flush()
}

/// Describes all partitions to the command, and freezes their files' names until the command has
/// opened the files.
fn serve(
    mut socket: &UnixStream,
    out: &mut impl Write,
    shards: &[Mailbox<ShardCommand>],
) -> Result<(), SessionError> {
    let tell_waiting = || write_message(out, &Message::Waiting).is_ok() && out.flush().is_ok();
    freeze::open_all(shards, tell_waiting)?;

    let freeze = Freeze::begin(shards)?;
    let began = Instant::now();
    let check_time = || {
        if began.elapsed() < FREEZE_MAX {
            Ok(())
        } else {
            Err(io::Error::from(io::ErrorKind::TimedOut))
        }
    };

    for (shard, mut marks) in freeze.point()?.into_iter().enumerate() {
        while !marks.is_empty() {
            // Each call covers only the first few marks.
            let copies = freeze.unwritten(shard, &marks)?;
            for (mark, bytes) in marks.drain(..copies.len()).zip(&copies) {
                let point = PartitionPoint { unwritten: bytes.len(), ..mark.point };
                write_message(out, &Message::Partition(point))?;
                out.write_all(bytes)?;
                check_time()?;
            }
        }
    }
    if let Some(image) = freeze.cluster_image()? {
        let (name, bytes) = metadata::snapshot(&image);
        write_message(out, &Message::Metadata { name, bytes: bytes.len() })?;
        out.write_all(&bytes)?;
    }
    write_message(out, &Message::Complete)?;
    out.flush()?;

    let mut signal = [0];
    while signal != [OPENED] {
        check_time()?;
        socket.read_exact(&mut signal)?;
    }
    Ok(freeze.thaw()?)
}

fn write_message(out: &mut impl Write, message: &Message) -> io::Result<()> {
    serde_json::to_writer(&mut *out, message)?;
    out.write_all(b"\n")
}
