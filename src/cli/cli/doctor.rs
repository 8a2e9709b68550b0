//! `uringlog doctor`: what this host offers, and which engine would run.
//!
//! This module examines the kernel, the limits and the file system. The ring layer probes io_uring,
//! and [`RingFindings`] describes the result. The report and the verdict are computed from both.

mod findings;
mod hub;
mod remote;
mod verdict;

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::bucket::Location;
use crate::cli::args::serve::sources_of_environment;
use crate::config::{ConfigError, ServerConfig};
use crate::ring::probe::{Punting, probe, punting};
use crate::ring::{Writes, limits};
use crate::server::cores::{cpus, default_shards};
use crate::server::memory;
use crate::server::mounts::Mount;
use crate::shard::journals::{JournalProbe, try_journal};
use crate::shard::write_behind::{NoDirectWrites, check_direct_writes};
use crate::shard::{JournalMode, NoJournal};
use crate::sorting::DynSort;
use crate::units::{ByteCount, u64_of};

pub use findings::{RingFeature, RingFindings};
pub use remote::Remote;

/// Exit status when the uring engine can run.
pub const EXIT_RING: u8 = 0;
/// Exit status when the bucket of `--remote` or the hub of `--forward` is not usable.
pub const EXIT_BUCKET: u8 = 1;
/// Exit status when no server could store data in the directory.
pub const EXIT_DIRECTORY: u8 = 1;
/// Exit status when `auto` would fall back to plain files.
pub const EXIT_FALLBACK: u8 = 3;

/// Capacity of the pipes that responses are spliced through, in bytes.
const PIPE_BYTES_WANTED: u64 = 1 << 20;
/// The number of such pipes that one shard uses.
const PIPES_OF_SHARD: u64 = 16;
/// The most syncs that are timed. The measurement ends earlier once `SYNC_TIME_MAX` has passed.
const SYNC_SAMPLES: usize = 50;
const SYNC_TIME_MAX: Duration = Duration::from_secs(2);
/// Bytes written before each sync.
const SYNC_WRITE_BYTES: usize = 4096;

/// The properties and limits of the host.
#[derive(Clone, PartialEq, Debug)]
pub struct Host {
    /// Release of the kernel.
    pub kernel: String,
    /// Machine, as the kernel names it.
    pub machine: String,
    /// Cores that this process may run on.
    pub cores: usize,
    /// The memory budget that a server would have here, and the limits that follow from it.
    pub memory: Option<String>,
    /// Soft limit of locked memory in bytes; `None` means unlimited.
    pub memlock: Option<u64>,
    /// Whether the process may lock memory without limit.
    pub may_lock_memory: bool,
    /// Soft and hard limit of open files; `None` means unlimited.
    pub open_files: (Option<u64>, Option<u64>),
    /// Largest pipe of an ordinary user, in bytes.
    pub pipe_bytes_max: Option<u64>,
    /// The total pages in an ordinary user's pipes above which the kernel makes new pipes small
    /// (`fs.pipe-user-pages-soft`). 0 means no limit.
    pub pipe_pages_max: Option<u64>,
    /// `kernel.io_uring_disabled`; absent in older kernels.
    pub io_uring_disabled: Option<u32>,
}

/// The properties of the data directory and of its file system.
#[derive(Clone, Debug)]
pub struct Storage {
    /// The method by which a server would write appends there.
    pub writes: Writes,
    /// The directory that was asked for.
    pub asked: PathBuf,
    /// Whether the directory `asked` exists.
    pub exists: bool,
    /// A file that stands where the directory or one of its parents would be created.
    pub file_in_path: Option<PathBuf>,
    /// The directory that was examined: `asked`, or its nearest ancestor that exists.
    pub directory: PathBuf,
    /// The mount that holds `directory`.
    pub mount: Option<Mount>,
    /// The bytes that are free for this user, and the size of the file system in bytes.
    pub free: Option<(u64, u64)>,
    /// Whether the file system has free space, but no free inode.
    pub lacks_inodes: bool,
    /// The sorted durations of 4 KiB appends with their sync, or why they could not be measured.
    pub syncs: Result<Vec<Duration>, String>,
    /// The measured cost of a commit journal, or why `journal.enable=auto` would use none.
    pub journal: Result<JournalProbe, NoJournal>,
    /// The size of the commit journals that the directory has, or that the settings ask for.
    pub journal_bytes: u64,
    /// Why segments would not be written directly, if the journal is not the reason.
    pub no_direct_writes: Option<NoDirectWrites>,
}

/// The engine that `--engine auto` takes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AutoEngine {
    /// The ring engine.
    Ring,
    /// The plain-file engine, and why.
    PlainFile(String),
}

impl AutoEngine {
    /// The process's exit status.
    pub fn exit_status(&self) -> u8 {
        match self {
            AutoEngine::Ring => EXIT_RING,
            AutoEngine::PlainFile(_) => EXIT_FALLBACK,
        }
    }
}

/// The settings of a server in this environment, with this file and this hub if they are named.
///
/// # Errors
/// A file or a hub is named, and a server would refuse the settings.
pub fn settings(file: Option<&Path>, hub: Option<&str>) -> Result<ServerConfig, ConfigError> {
    let mut sources = sources_of_environment();
    if let Some(file) = file {
        sources.file = Some(file.to_owned());
    }
    if let Some(hub) = hub {
        sources.flags.push(("--forward", hub.to_owned()));
    }
    let mut config = if file.is_some() || hub.is_some() {
        ServerConfig::load(&sources)?
    } else {
        ServerConfig::review(&sources).config
    };
    memory::fit(&mut config);
    Ok(config)
}

/// Examines host, directory, bucket and hub, writes the report, and returns the exit status.
///
/// # Errors
/// When the report can't be written.
pub fn run(
    directory: &Path,
    config: &ServerConfig,
    bucket: Option<&Location>,
    out: &mut impl Write,
) -> io::Result<u8> {
    let mut storage = examine_storage(directory);
    storage.journal_bytes = storage.journal_bytes.max(configured_journal_bytes(config, &storage));
    let writes = punting(&storage.directory).map_err(|error| error.to_string());
    let findings = RingFindings::of(&probe(), writes);
    let remote = bucket.map(|location| remote::examine(config, location)).unwrap_or_default();
    let hub = config.forward.as_ref().map(|forward| hub::examine(config, forward, directory));
    let remote = remote.and(hub.unwrap_or_default());
    out.write_all(report(&examine_host(config), &storage, &findings, &remote).as_bytes())?;
    if verdict::obstacle(&storage).is_some() {
        return Ok(EXIT_DIRECTORY);
    }
    if remote.failure.is_some() {
        return Ok(EXIT_BUCKET);
    }
    Ok(auto_engine(&findings).exit_status())
}

/// Which engine `auto` takes.
pub fn auto_engine(findings: &RingFindings) -> AutoEngine {
    if let Some(refusal) = &findings.refusal {
        return AutoEngine::PlainFile(refusal.clone());
    }
    match findings.features.iter().find(|feature| feature.is_needed && !feature.works) {
        Some(RingFeature { name, detail, .. }) => {
            AutoEngine::PlainFile(format!("{name} doesn't work: {detail}"))
        }
        None => AutoEngine::Ring,
    }
}

/// Looks at the host. What can't be read is left out.
pub fn examine_host(config: &ServerConfig) -> Host {
    let system = rustix::system::uname();
    let limits = limits::read();
    Host {
        kernel: system.release().to_string_lossy().into_owned(),
        machine: system.machine().to_string_lossy().into_owned(),
        cores: cpus(),
        memory: config.memory_summary(),
        memlock: limits.memlock,
        may_lock_memory: has_ipc_lock(),
        open_files: (limits.nofile, limits.nofile_hard),
        pipe_bytes_max: limits.pipe_bytes_max,
        pipe_pages_max: limits.pipe_user_pages_soft,
        io_uring_disabled: limits.io_uring_disabled,
    }
}

/// Looks at the file system of `asked`, and times syncs in a file that is removed again.
pub fn examine_storage(asked: &Path) -> Storage {
    let directory = nearest_directory(asked);
    let mount = Mount::of(&directory);
    let free = rustix::fs::statvfs(&directory).ok().map(|stat| {
        (stat.f_bavail.saturating_mul(stat.f_frsize), stat.f_blocks.saturating_mul(stat.f_frsize))
    });
    let syncs = time_syncs(&directory).map_err(|error| error.to_string());
    let journal = try_journal(&directory, JournalMode::Auto);
    Storage {
        asked: asked.to_owned(),
        exists: asked.is_dir(),
        file_in_path: asked
            .ancestors()
            .find(|path| path.exists() && !path.is_dir())
            .map(PathBuf::from),
        writes: Writes::best_in(&directory),
        no_direct_writes: try_direct_writes(&directory),
        lacks_inodes: crate::disk::reserve::lacks_only_inodes(&directory),
        directory,
        mount,
        free,
        syncs,
        journal,
        journal_bytes: existing_journal_bytes(asked),
    }
}

fn existing_journal_bytes(directory: &Path) -> u64 {
    let paths = (0..).map(|shard| directory.join(crate::format::journal::file_name(shard)));
    paths.map_while(|path| fs::metadata(path).ok()).map(|metadata| metadata.len()).sum()
}

/// The size of the journals that a server with these settings would have, if it takes too much of
/// the disk, and otherwise 0.
fn configured_journal_bytes(config: &ServerConfig, storage: &Storage) -> u64 {
    let Some((_, disk_bytes @ 1..)) = storage.free else { return 0 };
    let shards = config.shards.unwrap_or_else(default_shards);
    let mut config = config.clone();
    config.fit_disk(ByteCount(disk_bytes), shards);
    if config.journal_advice().is_some() { config.journal.bytes.0 * u64_of(shards) } else { 0 }
}

/// The report: the verdict and the warnings, and then one line for each finding.
pub fn report(host: &Host, storage: &Storage, findings: &RingFindings, remote: &Remote) -> String {
    let mut out = Lines(verdict::text(host, storage, &auto_engine(findings), remote) + "\n");
    report_host(&mut out, host);
    report_ring(&mut out, findings);
    report_storage(&mut out, storage);
    out.line("buffered writes", &buffered_writes(&findings.buffered_writes));
    out.line(
        "write method",
        match storage.writes {
            Writes::Inline => {
                "inline: appends without a sync go by system call, all others by io_uring"
            }
            Writes::Chains => "linked: appends go through io_uring",
        },
    );
    let mut config = ServerConfig::defaults();
    let requested = config.plain_files_summary();
    config.fall_back_to_plain_files();
    out.line("plain files", &format!("as a fallback, by default {}", config.plain_files_summary()));
    out.line("", &format!("with --engine plain-file, the slower {requested}"));
    match auto_engine(findings) {
        AutoEngine::Ring => out.line("engine auto", "uring: everything that it needs works"),
        AutoEngine::PlainFile(why) => out.line("engine auto", &format!("plain-file: {why}")),
    }
    out.0 + &remote.lines
}

fn buffered_writes(found: &Result<Punting, String>) -> String {
    match found {
        Ok(Punting::Never) => "done in place by io_uring".to_owned(),
        Ok(Punting::Sometimes) => {
            "handed to kernel workers when the file's time changes, else done in place".to_owned()
        }
        Ok(Punting::Always) => "handed to kernel workers on this file system".to_owned(),
        Err(why) => format!("not tried: {why}"),
    }
}

struct Lines(String);

impl Lines {
    fn line(&mut self, name: &str, text: &str) {
        writeln!(self.0, "{name:<18}{text}").expect("writing to a string can't fail");
    }
}

fn report_host(out: &mut Lines, host: &Host) {
    out.line("kernel", &format!("{} {}, {} cores", host.kernel, host.machine, host.cores));
    if let Some(budget) = &host.memory {
        out.line("memory budget", budget);
    }
    let memlock = match (host.memlock, host.may_lock_memory) {
        (None, _) => "no limit".to_owned(),
        (Some(bytes), true) => format!("{}, not enforced for this process", size(bytes)),
        (Some(bytes), false) => size(bytes),
    };
    out.line("locked memory", &memlock);
    let (soft, hard) = host.open_files;
    out.line("open files", &open_files(soft, hard));
    if let Some(bytes) = host.pipe_bytes_max {
        out.line("pipe size", &format!("up to {}", size(bytes)));
    }
    match host.pipe_pages_max {
        None => {}
        Some(0) => out.line("pipe pages", "no limit"),
        Some(pages) => {
            let shard_pages = PIPES_OF_SHARD * PIPE_BYTES_WANTED / limits::page_bytes();
            let shards = pages / shard_pages;
            let text = format!("{pages} for all pipes of a user, enough for {shards} shards");
            out.line("pipe pages", &text);
        }
    }
    match host.io_uring_disabled {
        Some(0) => out.line("io_uring sysctl", "enabled"),
        Some(1) => out.line("io_uring sysctl", "restricted to a group"),
        Some(_) => out.line("io_uring sysctl", "disabled"),
        None => {}
    }
}

/// Describes the limit of open files. `serve` raises the soft limit to the hard one.
fn open_files(soft: Option<u64>, hard: Option<u64>) -> String {
    let shown = |limit: Option<u64>| limit.map_or("no limit".to_owned(), |limit| limit.to_string());
    if soft == hard {
        return shown(hard);
    }
    format!("{}, serve raises it to {}", shown(soft), shown(hard))
}

fn report_ring(out: &mut Lines, findings: &RingFindings) {
    match &findings.refusal {
        Some(refusal) => out.line("io_uring", refusal),
        None => out.line("io_uring", "the uring engine can run"),
    }
    for feature in &findings.features {
        let state = match (feature.works, feature.is_needed) {
            (true, _) => "works",
            (false, true) => "MISSING, needed",
            (false, false) => "missing, not needed",
        };
        let detail = if feature.detail.is_empty() {
            String::new()
        } else {
            format!(" - {}", feature.detail)
        };
        out.line(&format!("  {}", feature.name), &format!("{state}{detail}"));
    }
}

fn report_storage(out: &mut Lines, storage: &Storage) {
    let shown = storage.directory.display();
    let directory = if storage.exists {
        shown.to_string()
    } else {
        format!("{} doesn't exist yet, looking at {shown}", storage.asked.display())
    };
    out.line("directory", &directory);
    match &storage.mount {
        Some(mount) => {
            let Mount { kind, device, point, options, .. } = mount;
            let point = point.display();
            out.line("file system", &format!("{kind} on {device} at {point} ({options})"));
        }
        None => out.line("file system", "its mount is not visible"),
    }
    if let Some((free, all)) = storage.free {
        out.line("space", &format!("{} free of {}", size(free), size(all)));
    }
    match &storage.syncs {
        Ok(times) => out.line("fdatasync", &sync_times(times)),
        Err(why) => out.line("fdatasync", &format!("not measured: {why}")),
    }
    out.line("commit journal", &journal(&storage.journal));
    if storage.syncs.is_ok() && matches!(storage.journal, Ok(_) | Err(NoJournal::Slower(_))) {
        out.line("", "these are best cases; expect the median above for a typical sync");
    }
    let segments = match (&storage.journal, storage.no_direct_writes) {
        (Ok(_), None) => "written directly (O_DIRECT), from the write cache".to_owned(),
        (Ok(_), Some(why)) => format!("written through the page cache: {why}"),
        (Err(_), _) => "written through the page cache: there is no commit journal".to_owned(),
    };
    out.line("durable segments", &segments);
}

/// Returns why direct writes would not work. The kernel tells that only for a regular file. If no
/// file can be created, the result is `None`, since the missing journal is then the reason.
fn try_direct_writes(directory: &Path) -> Option<NoDirectWrites> {
    let path = directory.join(format!(".uringlog-doctor-{}", std::process::id()));
    File::create_new(&path).ok()?;
    let refusal = check_direct_writes(&path).err();
    let _ = fs::remove_file(path);
    refusal
}

fn journal(tried: &Result<JournalProbe, NoJournal>) -> String {
    match tried {
        Ok(probed) => {
            let direct = probed.in_place.as_micros();
            let append = probed.appended.as_micros();
            format!(
                "used: the fastest direct write took {direct} us, the fastest append {append} us"
            )
        }
        Err(why) => format!("not used: {why}"),
    }
}

fn sync_times(times: &[Duration]) -> String {
    let shown = |time: Option<&Duration>| {
        time.map_or("-".to_owned(), |time| format!("{:.2} ms", time.as_secs_f64() * 1000.0))
    };
    let fastest = shown(times.first());
    let median = shown(times.get(times.len() / 2));
    let worst = shown(times.last());
    let count = times.len();
    format!("median {median}, fastest {fastest}, worst {worst} of {count} appends of 4 KiB")
}

/// Formats `bytes` in the largest unit that is not larger than the value.
fn size(bytes: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match UNITS.into_iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, name)) => {
            format!("{}.{} {name}", bytes / unit, bytes % unit * 10 / unit)
        }
        None => format!("{bytes} bytes"),
    }
}

/// Whether CAP_IPC_LOCK is among the effective capabilities.
fn has_ipc_lock() -> bool {
    const CAP_IPC_LOCK: u64 = 1 << 14;
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & CAP_IPC_LOCK != 0)
}

/// Returns `asked`, or its nearest ancestor that exists. Links are resolved, because the mount is
/// looked up by the real path.
fn nearest_directory(asked: &Path) -> PathBuf {
    let absolute = std::path::absolute(asked).unwrap_or_else(|_| asked.to_owned());
    // A server can't create a directory in the place of a broken link or of an unreadable name.
    // The search therefore stops at such a path too, and not only at a directory.
    let is_taken = |path: &&Path| match path.symlink_metadata() {
        Ok(_) => path.is_dir() || !path.exists(),
        Err(error) => !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    };
    let found = absolute.ancestors().find(is_taken).unwrap_or(Path::new("/"));
    fs::canonicalize(found).unwrap_or_else(|_| found.to_owned())
}

fn time_syncs(directory: &Path) -> io::Result<Vec<Duration>> {
    let path = directory.join(format!(".uringlog-doctor-{}", std::process::id()));
    let file = File::options().write(true).create_new(true).open(&path)?;
    // The file is unlinked at once, so that an interrupted run leaves nothing behind.
    fs::remove_file(&path)?;
    let bytes = [0x5a; SYNC_WRITE_BYTES];
    let start = Instant::now();
    let mut times = Vec::with_capacity(SYNC_SAMPLES);
    while times.len() < SYNC_SAMPLES && start.elapsed() < SYNC_TIME_MAX {
        // The time includes the write, as it does in the journal's probe.
        let before = Instant::now();
        (&file).write_all(&bytes)?;
        file.sync_data()?;
        times.push(before.elapsed());
    }
    times.dyn_sort();
    Ok(times)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host() -> Host {
        Host {
            kernel: "6.18.1".to_owned(),
            machine: "x86_64".to_owned(),
            cores: 2,
            memory: None,
            memlock: Some(8 << 20),
            may_lock_memory: false,
            open_files: (Some(1024), Some(524_288)),
            pipe_bytes_max: Some(1 << 20),
            pipe_pages_max: Some(16_384),
            io_uring_disabled: Some(0),
        }
    }

    fn storage() -> Storage {
        Storage {
            lacks_inodes: false,
            asked: "/srv/data".into(),
            writes: Writes::Inline,
            exists: false,
            file_in_path: None,
            directory: "/srv".into(),
            mount: Some(Mount {
                point: "/srv".into(),
                kind: "ext4".to_owned(),
                device: "/dev/vdb".to_owned(),
                options: "rw,noatime".to_owned(),
                has_journal: Some(false),
            }),
            free: Some((3 << 30, 10 << 30)),
            no_direct_writes: None,
            journal_bytes: 0,
            syncs: Ok([1, 2, 30].map(Duration::from_millis).to_vec()),
            journal: Ok(JournalProbe {
                in_place: Duration::from_micros(170),
                appended: Duration::from_micros(390),
            }),
        }
    }

    fn feature(works: bool, is_needed: bool) -> RingFeature {
        let name = "splice".to_owned();
        let detail = "EINVAL (22)".to_owned();
        RingFeature { name, works, is_needed, detail }
    }

    #[test]
    fn the_report_names_findings_and_advice() {
        let findings = RingFindings {
            refusal: None,
            features: vec![feature(false, false)],
            buffered_writes: Ok(Punting::Always),
        };
        let expected = "\
verdict: uringlog can run here with the io_uring engine; 1 warning
warning: this ext4 has no file system journal, so a power cut can lose new files
  remedy: use XFS, or unmount the file system and run tune2fs -O has_journal on its device

kernel            6.18.1 x86_64, 2 cores
locked memory     8.0 MiB
open files        1024, serve raises it to 524288
pipe size         up to 1.0 MiB
pipe pages        16384 for all pipes of a user, enough for 4 shards
io_uring sysctl   enabled
io_uring          the uring engine can run
  splice          missing, not needed - EINVAL (22)
directory         /srv/data doesn't exist yet, looking at /srv
file system       ext4 on /dev/vdb at /srv (rw,noatime)
space             3.0 GiB free of 10.0 GiB
fdatasync         median 2.00 ms, fastest 1.00 ms, worst 30.00 ms of 3 appends of 4 KiB
commit journal    used: the fastest direct write took 170 us, the fastest append 390 us
                  these are best cases; expect the median above for a typical sync
durable segments  written directly (O_DIRECT), from the write cache
buffered writes   handed to kernel workers on this file system
write method      inline: appends without a sync go by system call, all others by io_uring
plain files       as a fallback, by default uringlog.plain.syncs=pool, uringlog.plain.writes=direct
                  with --engine plain-file, the slower uringlog.plain.syncs=inline, \
uringlog.plain.writes=buffered
engine auto       uring: everything that it needs works
";
        assert_eq!(report(&host(), &storage(), &findings, &Remote::default()), expected);
    }

    #[test]
    fn a_journal_that_is_not_used_comes_with_the_reason() {
        let times = |in_place, appended| JournalProbe {
            in_place: Duration::from_micros(in_place),
            appended: Duration::from_micros(appended),
        };
        let check = |why, expected: &str| assert_eq!(journal(&Err(why)), expected);
        check(NoJournal::CopyOnWrite("btrfs"), "not used: btrfs writes no block in place");
        check(
            NoJournal::Slower(times(90, 40)),
            "not used: the fastest direct write took 90 us, the fastest append 40 us; \
             journal.enable=true uses the journal all the same",
        );
    }

    #[test]
    fn limits_that_are_too_low_come_with_advice() {
        let low = Host {
            memlock: Some(64 << 10),
            open_files: (Some(256), Some(4096)),
            pipe_bytes_max: Some(4096),
            io_uring_disabled: Some(2),
            ..host()
        };
        let engine = AutoEngine::PlainFile("refused".to_owned());
        let text = verdict::text(&low, &storage(), &engine, &Remote::default());
        assert!(text.contains("with the plain-file engine; 5 warnings\n"), "{text}");
        for advice in ["LimitMEMLOCK=", "LimitNOFILE=", "fs.pipe-max-size=", "_disabled=0"] {
            assert!(text.contains(advice), "{advice}: {text}");
        }
    }

    #[test]
    fn the_verdict_follows_what_is_needed() {
        let findings = |refusal, features| {
            let buffered_writes = Ok(Punting::Never);
            RingFindings { refusal, features, buffered_writes }
        };
        let with = |features| findings(None, features);
        assert_eq!(
            auto_engine(&with(vec![feature(true, true), feature(false, false)])),
            AutoEngine::Ring
        );
        let missing = auto_engine(&with(vec![feature(false, true)]));
        let why = "splice doesn't work: EINVAL (22)".to_owned();
        assert_eq!(missing, AutoEngine::PlainFile(why));
        assert_eq!(missing.exit_status(), 3);
        let refusal = "EPERM (1): seccomp".to_owned();
        let refused = auto_engine(&findings(Some(refusal.clone()), Vec::new()));
        assert_eq!(refused, AutoEngine::PlainFile(refusal));
        assert_eq!(AutoEngine::Ring.exit_status(), 0);
    }

    #[test]
    fn syncs_are_timed_and_nothing_is_left() {
        let directory = tempfile::tempdir().expect("a directory");
        let found = examine_storage(&directory.path().join("not/yet"));
        let times = found.syncs.expect("a directory that can be written");
        assert!(!times.is_empty());
        assert!(!found.exists);
        assert!(examine_storage(directory.path()).exists);
        assert!(times.is_sorted());
        assert_eq!(fs::read_dir(directory.path()).expect("readable").count(), 0);
        assert!(found.mount.is_some());
        assert!(found.free.is_some());
        let host = examine_host(&ServerConfig::defaults());
        assert!(!host.kernel.is_empty());
        assert!(host.cores > 0);
    }

    #[test]
    fn sizes() {
        assert_eq!(size(512), "512 bytes");
        assert_eq!(size(1536), "1.5 KiB");
        assert_eq!(size(64 << 10), "64.0 KiB");
        assert_eq!(size(u64::MAX), "17179869183.9 GiB");
    }
}
