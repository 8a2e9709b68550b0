//! The processes of one job: their input, their environment, and their end.
//!
//! A job has a process group of its own. So a time limit reaches the command's children, and Ctrl-C
//! reaches only the worker. The group's leader is a second shell, the guard, which reads a pipe
//! from the worker. If the worker is killed, that pipe closes and the guard kills the group.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::time::sleep;

use super::delivery::Delivery;
use super::stop::Stop;
use crate::cli::command::CommandError;
use crate::tasks;

/// After a stop is requested, running jobs have this long to finish. With [`KILL_WAIT`], it is less
/// than the 30 seconds that Kubernetes allows.
pub(super) const FINISH_WAIT_MAX: Duration = Duration::from_secs(25);
/// The time between SIGTERM and SIGKILL for a job that has to end.
pub(super) const KILL_WAIT: Duration = Duration::from_secs(2);
/// Linux limits a variable to 128 KiB, and Base64 adds a third.
const KEY_BYTES_MAX: usize = 64 << 10;

const SHELL: &str = "/bin/sh";
const GUARD: &str = "trap '' HUP INT QUIT TERM; read -r line; kill -s KILL 0";

const KEY: &str = "URINGLOG_KEY";
const KEY_BASE64: &str = "URINGLOG_KEY_BASE64";
const KEY_FILE: &str = "URINGLOG_KEY_FILE";

/// The bytes of a record that a job gets.
#[derive(PartialEq, Eq, Default)]
pub(super) struct Input {
    pub key: Option<Vec<u8>>,
    pub value: Vec<u8>,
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
    shell: Child,
    group: Group,
    /// The job opens this file through the worker's descriptor.
    key_file: Option<File>,
}

/// A process group, which is killed when this is dropped. Its id cannot be reused before that,
/// because the guard is not reaped earlier.
struct Group {
    guard: Child,
}

/// Fails if the shell is missing or cannot parse the command. Every job would fail then.
pub(super) fn check_syntax(command: &str) -> Result<(), CommandError> {
    let output = Command::new(SHELL)
        .args(["-n", "-c", "--", command])
        .output()
        .map_err(|error| CommandError::Usage(format!("--exec cannot run {SHELL}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(CommandError::Usage(format!("the command of --exec is not valid: {}", message.trim())))
}

impl Process {
    pub(super) fn start(command: &str, delivery: &Delivery<Input>) -> io::Result<Process> {
        let mut shell = Command::new(SHELL);
        shell.args(["-c", "--", command]);
        // Unlike a pipe, a file needs no reader, and is complete even if the worker is killed.
        shell.stdin(memory_file(&delivery.content.value)?);
        shell.env("URINGLOG_TOPIC", &delivery.topic);
        shell.env("URINGLOG_PARTITION", delivery.lock.partition.index.to_string());
        shell.env("URINGLOG_OFFSET", delivery.lock.offset.to_string());
        shell.env("URINGLOG_ATTEMPT", delivery.attempt.to_string());
        let key_file = pass_key(&mut shell, delivery.content.key.as_deref())?;
        let group = Group::start()?;
        shell.process_group(group.id().as_raw_nonzero().get());
        Ok(Process { shell: shell.spawn()?, group, key_file })
    }

    /// Waits for the command, and then kills the processes that it has left.
    pub(super) async fn supervise(self, time_limit: Option<Duration>, stop: &Stop) -> Ending {
        let Process { mut shell, group, key_file } = self;
        let exiting = tasks::spawn_blocking(move || shell.wait());
        let ending = tokio::select! {
            biased;
            exited = exiting => match exited.expect("waiting neither panics nor is aborted") {
                Ok(status) => Ending::Exited(status),
                Err(error) => Ending::Broken(error),
            },
            () = sleep(time_limit.unwrap_or(Duration::MAX)) => Ending::TimedOut,
            () = stop.after(FINISH_WAIT_MAX) => Ending::Stopped,
        };
        if matches!(ending, Ending::TimedOut | Ending::Stopped) {
            group.signal(Signal::TERM);
            // The shell ends at once, so its end does not show that its children have cleaned up.
            sleep(KILL_WAIT).await;
        }
        // Dropping the group kills it and waits for the guard, which blocks.
        let _ = tasks::spawn_blocking(move || drop(group)).await;
        drop(key_file);
        ending
    }
}

impl Group {
    fn start() -> io::Result<Group> {
        let mut guard = Command::new(SHELL);
        guard.args(["-c", GUARD]).env_clear().process_group(0);
        guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Group { guard: guard.spawn()? })
    }

    fn id(&self) -> Pid {
        Pid::from_child(&self.guard)
    }

    fn signal(&self, signal: Signal) {
        // The call fails only if no process is left that the worker may signal.
        let _ = kill_process_group(self.id(), signal);
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        let _ = self.guard.wait();
    }
}

/// Sets the one variable that can hold the key. Returns the file that the variable names, if any.
fn pass_key(shell: &mut Command, key: Option<&[u8]>) -> io::Result<Option<File>> {
    // The worker may itself be a job of another worker.
    for name in [KEY, KEY_BASE64, KEY_FILE] {
        shell.env_remove(name);
    }
    let Some(key) = key else { return Ok(None) };
    if KEY_BYTES_MAX < key.len() {
        let file = memory_file(key)?;
        shell.env(KEY_FILE, format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()));
        return Ok(Some(file));
    }
    match str::from_utf8(key) {
        Ok(text) if !text.contains('\0') => shell.env(KEY, text),
        Ok(_) | Err(_) => shell.env(KEY_BASE64, BASE64_STANDARD.encode(key)),
    };
    Ok(None)
}

fn memory_file(bytes: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create("record", MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file)
}
