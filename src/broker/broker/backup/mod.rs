//! The server's part of `uringlog backup`: it tells where all logs stood at one instant, and keeps
//! the names of their files until the command has opened them. It reads and writes no file for it.
//!
//! The first shard accepts on an abstract Unix socket. One command at a time gets a thread.

pub mod protocol;

mod rendezvous;

mod hold;

mod metadata;

mod session;

use std::convert::Infallible;
use std::io;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tokio::sync::oneshot;

use crate::broker::state::commands::ShardCommand;
use crate::logger;
use crate::shard::{Mailbox, runtime};

/// How soon a socket that is taken, or a connection that finds no descriptor, is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The socket is closed when this is dropped. Nobody waits for a session that is under way: it has
/// no part in the directory.
pub struct Listener {
    _stop: oneshot::Sender<()>,
}

/// What each session needs.
#[derive(Clone)]
struct Sessions {
    root: PathBuf,
    shards: Vec<Mailbox<ShardCommand>>,
    /// The process's cores. A new thread would otherwise share the core of the shard that starts
    /// it.
    cores: Option<CpuSet>,
}

impl Listener {
    /// A server can do without it, so a failure is only logged.
    pub fn start(root: &Path, shards: &[Mailbox<ShardCommand>]) -> Option<Listener> {
        let cores = sched_getaffinity(None).ok();
        let sessions = Sessions { root: root.to_owned(), shards: shards.to_vec(), cores };
        let (stop, stopped) = oneshot::channel();
        let run = async move {
            tokio::select! {
                _ = stopped => {}
                () = sessions.run() => {}
            }
        };
        let started = hold::send(&shards[0], move |_| runtime::spawn(run));
        started.map(|()| Listener { _stop: stop }).inspect_err(warn).ok()
    }
}

impl Sessions {
    async fn run(&self) {
        let Err(error) = self.listen().await;
        warn(&error);
        loop {
            tokio::time::sleep(RETRY_AFTER).await;
            let Err(_) = self.listen().await;
        }
    }

    async fn listen(&self) -> io::Result<Infallible> {
        let listener = UnixListener::bind_addr(&protocol::address(&self.root)?)?;
        listener.set_nonblocking(true)?;
        let listener = tokio::net::UnixListener::from_std(listener)?;
        loop {
            let socket = listener.accept().await?.0.into_std()?;
            socket.set_nonblocking(false)?;
            let (done, is_done) = oneshot::channel::<()>();
            let sessions = self.clone();
            thread::Builder::new().name("backup".to_owned()).spawn(move || {
                sessions.serve(&socket);
                drop(done);
            })?;
            let _ = is_done.await;
        }
    }

    fn serve(&self, socket: &UnixStream) {
        if let Some(cores) = &self.cores {
            // It works on the shard's core too.
            let _ = sched_setaffinity(None, cores);
        }
        if let Err(error) = session::run(socket, &self.root, &self.shards) {
            logger::info!("a backup has given up: {error}");
        }
    }
}

fn warn(error: &impl std::fmt::Display) {
    logger::warn!("`uringlog backup` cannot reach this server for now: {error}");
}
