//! One command's conversation with the server. However it ends, the hold ends with it.

use std::io::{self, BufWriter, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use super::hold::{self, Hold, HoldError};
use super::metadata;
use super::protocol::{Message, OPENED, PartitionPoint, SILENCE_MAX};
use crate::broker::state::commands::ShardCommand;
use crate::internals::fs;
use crate::internals::peer_of;
use crate::shard::Mailbox;

/// How long a command may take to open its files.
const HOLD_MAX: Duration = Duration::from_secs(20);

/// The bits of a directory's mode that let its group list it and enter it.
const GROUP_READS: u32 = 0o050;

#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error(transparent)]
    Hold(#[from] HoldError),
    #[error(transparent)]
    Socket(#[from] io::Error),
}

pub fn run(socket: &UnixStream, root: &Path, shards: &[Mailbox<ShardCommand>]) -> io::Result<()> {
    socket.set_read_timeout(Some(SILENCE_MAX))?;
    socket.set_write_timeout(Some(SILENCE_MAX))?;
    let peer = peer_of(socket.as_fd())?;
    let directory = fs::metadata(root)?;
    let own = rustix::process::geteuid().as_raw();
    let is_in_group = peer.gid == directory.gid() && directory.mode() & GROUP_READS == GROUP_READS;
    let mut out = BufWriter::new(socket);
    let last = if [0, own, directory.uid()].contains(&peer.uid) || is_in_group {
        match converse(socket, &mut out, shards) {
            Ok(()) => Message::Released,
            Err(SessionError::Hold(error)) => Message::Retry(error.to_string()),
            Err(SessionError::Socket(error)) => return Err(error),
        }
    } else {
        Message::Refused(format!(
            "user {} may not back it up: run the command as user {own}, as root, or with the \
             directory's group as primary group",
            peer.uid
        ))
    };
    say(&mut out, &last)?;
    out.flush()
}

fn converse(
    mut socket: &UnixStream,
    out: &mut impl Write,
    shards: &[Mailbox<ShardCommand>],
) -> Result<(), SessionError> {
    hold::open_all(shards, || say(out, &Message::Waiting).and_then(|()| out.flush()).is_ok())?;
    let hold = Hold::begin(shards)?;
    let began = Instant::now();
    let check_time = || match began.elapsed() < HOLD_MAX {
        true => Ok(()),
        false => Err(io::Error::from(io::ErrorKind::TimedOut)),
    };
    for (shard, mut marks) in hold.point()?.into_iter().enumerate() {
        while !marks.is_empty() {
            let portion = hold.unwritten(shard, &marks)?;
            for ((_, point), bytes) in marks.drain(..portion.len()).zip(&portion) {
                say(out, &Message::Partition(PartitionPoint { unwritten: bytes.len(), ..point }))?;
                out.write_all(bytes)?;
                check_time()?;
            }
        }
    }
    if let Some((name, bytes)) = hold.cluster_image()?.map(|it| metadata::snapshot(&it)) {
        say(out, &Message::Metadata { name, bytes: bytes.len() })?;
        out.write_all(&bytes)?;
    }
    say(out, &Message::Complete)?;
    out.flush()?;
    let mut word = [0];
    while word != [OPENED] {
        check_time()?;
        socket.read_exact(&mut word)?;
    }
    Ok(hold.release()?)
}

fn say(out: &mut impl Write, message: &Message) -> io::Result<()> {
    serde_json::to_writer(&mut *out, message)?;
    out.write_all(b"\n")
}
