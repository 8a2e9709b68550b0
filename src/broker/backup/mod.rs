//! The server's part of `uringlog backup`: it tells where all logs stood at one instant, and keeps
//! the names of their files until the command has opened them. It reads and writes no file for it.
//!
//! One thread serves one command at a time, on an abstract Unix socket.

pub mod protocol;

mod rendezvous;

mod hold;

mod session;

use std::io::{self, Read};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};

use crate::broker::state::commands::ShardCommand;
use crate::shard::Mailbox;

/// How soon a socket that is taken, or a connection that finds no descriptor, is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The thread ends when this is dropped. Nobody waits for it: it has no part in the directory.
pub struct Listener {
    _stop: UnixStream,
}

impl Listener {
    /// A server can do without it, so a failure is only logged.
    pub fn start(root: &Path, shards: &[Mailbox<ShardCommand>]) -> Option<Listener> {
        let (root, shards) = (root.to_owned(), shards.to_vec());
        let started = UnixStream::pair().and_then(|(stop, stopped)| {
            stopped.set_read_timeout(Some(RETRY_AFTER))?;
            let builder = thread::Builder::new().name("backup".to_owned());
            builder.spawn(move || run(&root, &shards, &stopped))?;
            Ok(Listener { _stop: stop })
        });
        started.inspect_err(warn).ok()
    }
}

fn run(root: &Path, shards: &[Mailbox<ShardCommand>], mut stopped: &UnixStream) {
    let mut has_warned = false;
    while let Err(error) = listen(root, shards, stopped) {
        if !std::mem::replace(&mut has_warned, true) {
            warn(&error);
        }
        if matches!(stopped.read(&mut [0]), Ok(0)) {
            return;
        }
    }
}

/// Until the server stops.
fn listen(root: &Path, shards: &[Mailbox<ShardCommand>], stopped: &UnixStream) -> io::Result<()> {
    let listener = UnixListener::bind_addr(&protocol::address(root)?)?;
    loop {
        let mut both = [PollFd::new(stopped, PollFlags::IN), PollFd::new(&listener, PollFlags::IN)];
        rustix::io::retry_on_intr(|| poll(&mut both, None))?;
        if !both[0].revents().is_empty() {
            return Ok(());
        }
        if let Err(error) = session::run(&listener.accept()?.0, root, shards) {
            tracing::info!("a backup has given up: {error}");
        }
    }
}

fn warn(error: &io::Error) {
    tracing::warn!("`uringlog backup` cannot reach this server for now: {error}");
}
