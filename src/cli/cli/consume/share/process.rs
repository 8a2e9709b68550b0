//! The processes of one job: their input, their environment, and their end.
//!
//! A job has a process group of its own, so that Ctrl-C reaches only the worker. So has the job's
//! [`supervisor`].

use std::fs::File;
use std::io::{self, IoSlice, Seek, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream as BlockingStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, wait};
use signal_hook::consts::SIGCHLD;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use super::delivery::Delivery;
use super::stop::Stop;
use super::supervisor;
use crate::tasks;

/// After a stop is requested, running jobs have this long to finish. With [`KILL_WAIT`], it is less
/// than the 30 seconds that Kubernetes allows.
pub(super) const FINISH_WAIT_MAX: Duration = Duration::from_secs(25);
/// The time between SIGTERM and SIGKILL for a job that has to end.
pub(super) const KILL_WAIT: Duration = Duration::from_secs(2);
/// Linux limits a variable to 128 KiB, and Base64 adds a third.
const KEY_BYTES_MAX: usize = 64 << 10;

const KEY: &str = "URINGLOG_KEY";
const KEY_BASE64: &str = "URINGLOG_KEY_BASE64";
const KEY_FILE: &str = "URINGLOG_KEY_FILE";

/// The bytes of a record that a job gets.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct Input {
    pub key: Option<Bytes>,
    /// The standard input.
    pub value: Bytes,
}

/// The way in which a job has ended.
pub(super) enum Ending {
    Exited(ExitStatus),
    TimedOut,
    /// The job has not finished in time after a stop was requested.
    Stopped,
    /// The worker could not start the shell, or could not wait for it.
    Broken(io::Error),
}

pub(super) struct Process {
    supervisor: UnixStream,
    report: Vec<u8>,
    /// The job opens this file through the worker's descriptor.
    _key_file: Option<File>,
}

/// Reaps all children from now on: the supervisors, and the orphans that a container's first
/// process gets. The handler also replaces an ignored SIGCHLD, which jobs must not inherit.
pub(super) fn reap_children() -> io::Result<()> {
    let (mut exits, handler) = socket_pair()?;
    signal_hook::low_level::pipe::register(SIGCHLD, handler)?;
    tasks::spawn(async move {
        while exits.read_u8().await.is_ok() {
            while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        }
    });
    Ok(())
}

impl Process {
    pub(super) fn start(command: &str, delivery: &Delivery<Input>) -> io::Result<Process> {
        let (ours, theirs) = socket_pair()?;
        // Unlike a pipe, a file needs no reader, and is complete even if the worker is killed.
        send_input(&ours, &memory_file(&delivery.content.value)?)?;

        let mut job = Command::new(own_program());
        // Under the worker's name, `pkill` would kill the supervisor before it has ended the job.
        job.arg0("job").args([supervisor::ARGUMENT, command]);
        job.stdin(OwnedFd::from(theirs)).process_group(0);
        job.env("URINGLOG_TOPIC", &delivery.topic);
        job.env("URINGLOG_PARTITION", delivery.lock.partition.index.to_string());
        job.env("URINGLOG_OFFSET", delivery.lock.offset.to_string());
        job.env("URINGLOG_ATTEMPT", delivery.attempt.to_string());
        let key_file = pass_key(&mut job, delivery.content.key.as_deref())?;
        job.spawn()?;
        Ok(Process { supervisor: ours, report: Vec::new(), _key_file: key_file })
    }

    /// Waits until the command and all processes that it has started have ended.
    pub(super) async fn finish(mut self, time_limit: Option<Duration>, stop: &Stop) -> Ending {
        let ending = tokio::select! {
            biased;
            ending = self.wait() => return ending,
            () = sleep(time_limit.unwrap_or(Duration::MAX)) => Ending::TimedOut,
            () = stop.after(FINISH_WAIT_MAX) => Ending::Stopped,
        };
        // These calls fail only if the job has ended meanwhile.
        let _ = self.supervisor.write_u8(0).await;
        if timeout(KILL_WAIT, self.wait()).await.is_err() {
            let _ = self.supervisor.shutdown().await;
            self.wait().await;
        }
        ending
    }

    /// Waits for the supervisor's end. The wait may be cancelled and begun again.
    async fn wait(&mut self) -> Ending {
        let _ = self.supervisor.read_to_end(&mut self.report).await;
        let report = String::from_utf8_lossy(&self.report);
        let (group, end) = report.split_once('\n').unwrap_or(("", &report));
        if end.is_empty() {
            // The supervisor was killed.
            if let Some(group) = group.parse().ok().and_then(Pid::from_raw) {
                let _ = kill_process_group(group, Signal::KILL);
            }
            return Ending::Exited(ExitStatus::from_raw(Signal::KILL.as_raw()));
        }
        match end.parse() {
            Ok(status) => Ending::Exited(ExitStatus::from_raw(status)),
            Err(_) => Ending::Broken(io::Error::other(end)),
        }
    }
}

/// The link in `/proc` leads to this program even after an upgrade has replaced its file.
fn own_program() -> PathBuf {
    let link = PathBuf::from("/proc/self/exe");
    match std::env::args_os().next() {
        Some(name) if !link.exists() => name.into(),
        _ => link,
    }
}

fn socket_pair() -> io::Result<(UnixStream, BlockingStream)> {
    let (ours, theirs) = BlockingStream::pair()?;
    ours.set_nonblocking(true)?;
    Ok((UnixStream::from_std(ours)?, theirs))
}

fn send_input(socket: &UnixStream, input: &File) -> io::Result<()> {
    let descriptors = [input.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Sets the one variable that can hold the key. Returns the file that the variable names, if any.
fn pass_key(job: &mut Command, key: Option<&[u8]>) -> io::Result<Option<File>> {
    // The worker may itself be a job of another worker.
    for name in [KEY, KEY_BASE64, KEY_FILE] {
        job.env_remove(name);
    }
    let Some(key) = key else { return Ok(None) };
    if KEY_BYTES_MAX < key.len() {
        let file = memory_file(key)?;
        job.env(KEY_FILE, format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()));
        return Ok(Some(file));
    }
    match str::from_utf8(key) {
        Ok(text) if !text.contains('\0') => job.env(KEY, text),
        Ok(_) | Err(_) => job.env(KEY_BASE64, BASE64_STANDARD.encode(key)),
    };
    Ok(None)
}

fn memory_file(bytes: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create("record", MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file)
}
