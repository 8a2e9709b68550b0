//! The opening of the report: whether a server can run, and each warning with its remedy.

use std::io;

use rustix::io::Errno;

use super::{AutoEngine, Host, PIPE_BYTES_WANTED, Remote, Storage, size};
use crate::config::advice_on_journals;
use crate::disk::reserve::NO_INODES;
use crate::inspect::words::plural;
use crate::server::mounts::Mount;
use crate::units::ByteCount;

/// The limit on open files that a server with many partitions and connections needs.
const OPEN_FILES_WANTED: u64 = 65_536;
/// The locked memory with which four shards get their whole rings, and a registered buffer.
const MEMLOCK_BYTES_WANTED: u64 = 8 << 20;
/// With less free space, one segment of the default size fills the disk.
const FREE_BYTES_WANTED: u64 = 1 << 30;

/// The verdict's line, and two lines for each warning. Risks to the data come first.
pub(super) fn text(host: &Host, storage: &Storage, engine: &AutoEngine, remote: &Remote) -> String {
    let obstacle = obstacle(storage);
    let unusable = format!("uringlog cannot use this {}", remote.subject);
    let verdict = match (&obstacle, engine) {
        (Some(_), _) => "uringlog cannot store data in this directory",
        (None, _) if remote.failure.is_some() => &unusable,
        (None, AutoEngine::Ring) => "uringlog can run here with the io_uring engine",
        (None, AutoEngine::PlainFile(_)) => "uringlog can run here with the plain-file engine",
    };
    let mut warnings: Vec<String> = obstacle.into_iter().collect();
    warnings.extend(of_storage(storage));
    warnings.extend(remote.warnings.iter().cloned());
    warnings.extend(of_host(host, engine));
    let count = match warnings.len() {
        0 => "no warnings".to_owned(),
        count => plural(count, "warning"),
    };
    let error = remote.failure.as_ref().map(|why| format!("error: {why}\n")).unwrap_or_default();
    format!("verdict: {verdict}; {count}\n{error}{}", warnings.concat())
}

pub(super) fn warning(problem: &str, remedy: &str) -> String {
    format!("warning: {problem}\n  remedy: {remedy}\n")
}

/// The warning about a directory in which no server could start.
pub(super) fn obstacle(storage: &Storage) -> Option<String> {
    if let Some(file) = &storage.file_in_path {
        let problem = format!("{} is not a directory", file.display());
        return Some(warning(&problem, "choose another --dir"));
    }
    let why = storage.syncs.as_ref().err()?;
    let remedy = match (&storage.mount, storage.free) {
        (Some(mount), _) if mount.is_read_only() => "mount the file system read-write",
        _ if storage.lacks_inodes => NO_INODES,
        (_, Some((0, 1..))) => "free some space",
        _ if *why == io::Error::from(Errno::NOSPC).to_string() => "free some space",
        _ if *why == io::Error::from(Errno::IO).to_string() => "see dmesg and mount the disk again",
        _ => "run uringlog as a user who may write to the directory",
    };
    let problem = format!("a test write in {} failed: {why}", storage.directory.display());
    Some(warning(&problem, &format!("{remedy}, or choose another --dir")))
}

fn of_storage(storage: &Storage) -> Vec<String> {
    let risks = storage.mount.iter().flat_map(Mount::risks);
    let mut warnings: Vec<_> = risks.map(|risk| warning(risk.problem, risk.remedy)).collect();
    if let Some((free @ 0..FREE_BYTES_WANTED, 1..)) = storage.free {
        let problem = format!("the file system has only {} free", size(free));
        warnings.push(warning(&problem, "free some space, or use a larger disk"));
    }
    if let Some((_, disk_bytes @ 1..)) = storage.free
        && let Some(advice) =
            advice_on_journals(ByteCount(storage.journal_bytes), ByteCount(disk_bytes))
        && let Some((problem, remedy)) = advice.split_once("; ")
    {
        warnings.push(warning(problem, remedy));
    }
    warnings
}

fn of_host(host: &Host, engine: &AutoEngine) -> Vec<String> {
    let mut warnings = Vec::new();
    if let AutoEngine::PlainFile(why) = engine {
        let how = match host.io_uring_disabled {
            Some(1..) => "run sysctl -w kernel.io_uring_disabled=0",
            _ => "see docs/troubleshooting.md",
        };
        warnings.push(warning(
            why,
            &format!("keep the plain-file engine, or {how} to enable io_uring"),
        ));
    }
    // `serve` raises the soft limit to the hard limit, so only the hard limit matters.
    if let (_, Some(hard @ 0..OPEN_FILES_WANTED)) = host.open_files {
        warnings.push(warning(
            &format!("the limit of {hard} open files is low for many partitions and connections"),
            &format!("set LimitNOFILE={OPEN_FILES_WANTED} in systemd, or raise ulimit -Hn as root"),
        ));
    }
    if !host.may_lock_memory
        && let Some(bytes @ 0..MEMLOCK_BYTES_WANTED) = host.memlock
    {
        warnings.push(warning(
            &format!("the limit of {} of locked memory is low for io_uring", size(bytes)),
            &format!("set LimitMEMLOCK={MEMLOCK_BYTES_WANTED} in systemd, or raise ulimit -l"),
        ));
    }
    if let Some(bytes @ 0..PIPE_BYTES_WANTED) = host.pipe_bytes_max {
        warnings.push(warning(
            &format!("pipes hold only {}, so large fetches need more system calls", size(bytes)),
            &format!("run sysctl -w fs.pipe-max-size={PIPE_BYTES_WANTED}"),
        ));
    }
    warnings
}
