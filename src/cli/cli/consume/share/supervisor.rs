//! The *supervisor* of a job: a further process of this program, between the worker and the shell.
//!
//! The supervisor adopts the job's orphans, so it finds all processes of the job, and only those.
//! It also outlives a worker that is killed. Its standard input is a socket to the worker:
//!
//! ```text
//! the worker sends                    the supervisor
//! a byte with the input's descriptor  starts the shell
//! another byte                        sends SIGTERM to all processes, and waits for them
//! the end of the stream               kills all processes, as it does when the shell has ended
//! ```
//!
//! The supervisor first sends a line with the id of the job's process group. When no process is
//! left, it sends the shell's wait status as a number, or the text of an error, and exits.

use std::ffi::OsStr;
use std::io::{self, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process_group, set_child_subreaper, wait,
};
use signal_hook::consts::{SIGCHLD, SIGINT, SIGTERM};

use super::descendants;
use crate::backoff::Backoff;

/// The first argument of a supervisor. The second is the job's command.
pub(super) const ARGUMENT: &str = "--supervise-job";
pub(super) const SHELL: &str = "/bin/sh";

/// The pause before the supervisor looks for processes that were forked during a kill.
const KILL_BACKOFF: Backoff = Backoff::from_millis(1, 200);

struct Children {
    shell: Pid,
    /// The shell's wait status, once it has ended.
    status: Option<i32>,
}

/// Supervises a job if this process was started for that, and returns its exit status then.
pub(in crate::cli) fn run_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next()? != ARGUMENT {
        return None;
    }
    let command = arguments.next()?;
    let mut worker = UnixStream::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    let report = match supervise(&command, &worker) {
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    let is_reported = worker.write_all(report.as_bytes()).is_ok();
    Some(if is_reported { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn supervise(command: &OsStr, mut worker: &UnixStream) -> io::Result<i32> {
    // An emulator may lack subreapers. The job's process group is still killed.
    let _ = set_child_subreaper(Some(getpid()));
    for signal in [SIGINT, SIGTERM] {
        // A service manager may signal all processes. A handler is not inherited by the shell.
        signal_hook::flag::register(signal, Arc::default())?;
    }
    let (exits, handler) = UnixStream::pair()?;
    signal_hook::low_level::pipe::register(SIGCHLD, handler)?;

    let input = receive_input(worker)?;
    // The supervisor stays outside the job's group, which the job may kill. The shell does not lead
    // that group, because `setsid` would then fork and report success at once. The group lasts
    // until its leader is reaped.
    let leader = Command::new(SHELL).args(["-c", ":"]).process_group(0).spawn()?;
    let group = Pid::from_child(&leader);
    writeln!(worker, "{}", leader.id())?;
    let mut shell = Command::new(SHELL);
    shell.args(["-c", "--"]).arg(command).stdin(input).process_group(group.as_raw_nonzero().get());

    let mut children = Children { shell: Pid::from_child(&shell.spawn()?), status: None };
    let waited = children.wait(worker, &exits);
    let _ = kill_process_group(group, Signal::KILL);
    children.kill();
    waited?;
    children.status.ok_or_else(|| io::Error::other("its shell cannot be killed"))
}

fn receive_input(worker: &UnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(worker, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let input = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(mut descriptors)) => descriptors.next(),
        _ => None,
    };
    input.ok_or_else(|| io::Error::other("its input has not arrived"))
}

impl Children {
    /// Returns when the remaining processes are to be killed.
    fn wait(&mut self, mut worker: &UnixStream, mut exits: &UnixStream) -> io::Result<()> {
        // After SIGTERM the shell ends at once, while its children may still clean up.
        let mut is_terminating = false;
        while self.reap() && (is_terminating || self.status.is_none()) {
            let mut polled = [worker, exits].map(|socket| PollFd::new(socket, PollFlags::IN));
            retry_on_intr(|| poll(&mut polled, None))?;
            if polled[0].revents().is_empty() {
                exits.read_exact(&mut [0])?;
            } else if worker.read_exact(&mut [0]).is_ok() {
                is_terminating = true;
                descendants::signal_all(Signal::TERM);
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Kills processes until none is left, apart from those of other users.
    fn kill(&mut self) {
        let mut pause = Duration::ZERO;
        while self.reap() && descendants::signal_all(Signal::KILL) {
            pause = KILL_BACKOFF.after(pause);
            std::thread::sleep(pause);
        }
    }

    /// Reaps the children that have ended. Returns whether any is left.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((id, status))) if id == self.shell => {
                    self.status.get_or_insert(status.as_raw());
                }
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }
}
