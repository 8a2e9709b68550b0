//! The server's part of `uringlog backup`. The server tells the command where all logs stood at one
//! instant, and keeps the names of their files until the command has opened them. The server itself
//! reads and writes no file for a backup.
//!
//! The first shard accepts connections on an abstract Unix socket. It serves one command at a time,
//! on a thread that it starts for that session.

pub mod protocol;

mod rendezvous;

mod freeze;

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

/// The pause before listening again, if the socket's name is taken or no descriptor is left for a
/// connection.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Keeps the socket open until it is dropped. A stop does not wait for a running session, because a
/// session does not touch the directory.
pub struct Listener {
    _stop: oneshot::Sender<()>,
}

/// The data that each session needs.
#[derive(Clone)]
struct Sessions {
    root: PathBuf,
    shards: Vec<Mailbox<ShardCommand>>,
    /// The process's cores. A new thread would otherwise share the core of the shard that starts
    /// it.
    cores: Option<CpuSet>,
}

impl Listener {
    /// Starts to listen. A server can run without the socket, so a failure is only logged.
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
        if let Err(error) = freeze::send(&shards[0], move |_| runtime::spawn(run)) {
            warn(&error);
            return None;
        }
        Some(Listener { _stop: stop })
    }
}

impl Sessions {
    /// Listens for ever, and begins again after each failure. Only the first failure is logged.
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
            let (socket, _address) = listener.accept().await?;
            let socket = socket.into_std()?;
            socket.set_nonblocking(false)?;

            // The channel closes when the session ends.
            let (running, session_ended) = oneshot::channel::<()>();
            let sessions = self.clone();
            let started = thread::Builder::new().name("backup".to_owned()).spawn(move || {
                sessions.serve(&socket);
                drop(running);
            });
            started.map_err(|error| crate::threads::refusal("backup", &error))?;
            let _ = session_ended.await;
        }
    }

    fn serve(&self, socket: &UnixStream) {
        if let Some(cores) = &self.cores {
            // A failure is harmless, because the session also works on the shard's core.
            let _ = sched_setaffinity(None, cores);
        }
        if let Err(error) = session::run(socket, &self.root, &self.shards) {
            logger::info!("a backup has given up: {error}");
        }
    }
}

fn warn(error: &impl std::fmt::Display) {
    logger::warn!("a backup cannot reach this server for now: {error}");
}
