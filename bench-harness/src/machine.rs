//! Describes the machine and its load, for the header of a report.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::failure::{Doing, ExperimentError};
use crate::measure;

/// The description of a device begins with this if the device is a file on another disk.
const LOOP_DEVICE: &str = "a loop image, ";
/// The source under which `scripts/dev/fs` mounts the image of a modelled disk.
const MODEL_SOURCE: &str = "model-disk";

/// A folder on a file system under test, with a label: the argument `PATH=LABEL`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Where {
    /// The folder.
    pub path: PathBuf,
    /// The name of the file system in figures.
    pub label: String,
}

impl FromStr for Where {
    type Err = String;

    fn from_str(text: &str) -> Result<Where, String> {
        match text.split_once('=') {
            Some((path, label)) if !path.is_empty() && !label.is_empty() => {
                Ok(Where { path: path.into(), label: label.to_owned() })
            }
            _ => Err("want PATH=LABEL".to_owned()),
        }
    }
}

/// A file system under test.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FileSystem {
    /// The label that was given with `--fs`.
    pub label: String,
    /// The type of the file system, with its mount options.
    pub kind: String,
    /// A description of the block device that holds the file system.
    pub device: String,
    /// The name of the model, if the device is a modelled disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    pub free_bytes: u64,
}

impl FileSystem {
    /// Describes the file system that holds `path`.
    pub fn of(path: &Path, label: &str) -> Result<FileSystem, ExperimentError> {
        let path = path.canonicalize().doing("find the folder")?;
        let mounts = fs::read_to_string("/proc/self/mountinfo").doing("read the mounts")?;
        let mount = mounts
            .lines()
            .filter_map(Mount::parse)
            .filter(|mount| path.starts_with(&mount.at))
            .max_by_key(|mount| mount.at.as_os_str().len())
            .ok_or_else(|| ExperimentError::Wrong("no mount holds the folder".to_owned()))?;
        let image = Path::new("/sys/dev/block").join(&mount.device).join("loop/backing_file");
        Ok(FileSystem {
            label: label.to_owned(),
            kind: format!("{}{} ({})", mount.kind, journal(&mount), mount.options),
            device: device(&mount),
            model: model(Path::new(&read(&image)), &mounts),
            free_bytes: rustix::fs::statvfs(&path)
                .map_or(0, |stats| stats.f_bavail * stats.f_frsize),
        })
    }

    /// Returns the type of the file system, without its mount options.
    pub fn short_kind(&self) -> &str {
        self.kind.split(" (").next().unwrap_or_default()
    }

    /// Whether the file system lies in a file on another disk.
    pub fn is_on_loop_device(&self) -> bool {
        self.device.starts_with(LOOP_DEVICE)
    }

    /// Returns the name that the report uses. A model is called one, whatever its label is.
    pub fn name(&self) -> String {
        let kind = self.kind.split(' ').next().unwrap_or_default();
        match &self.model {
            Some(model) => format!("the {model} model with {kind}"),
            None if self.is_on_loop_device() => format!("the {} loop device", self.label),
            None if kind == "tmpfs" => self.label.clone(),
            None => format!("the {} disk", self.label),
        }
    }

    /// Formats the description as a list item of the report.
    pub fn line(&self) -> String {
        format!("- **{}**: {}; {}", self.label, self.kind, self.device)
    }
}

/// A line of `/proc/self/mountinfo`.
struct Mount {
    device: String,
    at: PathBuf,
    options: String,
    kind: String,
    source: String,
}

impl Mount {
    fn parse(line: &str) -> Option<Mount> {
        let (mount_fields, file_system_fields) = line.split_once(" - ")?;
        let mount_fields: Vec<&str> = mount_fields.split(' ').collect();
        let file_system_fields: Vec<&str> = file_system_fields.split(' ').collect();
        let [_id, _parent, device, _root, mount_point, mount_options, ..] = mount_fields[..] else {
            return None;
        };
        let [kind, source, superblock_options, ..] = file_system_fields[..] else { return None };
        Some(Mount {
            device: device.to_owned(),
            at: mount_point.replace("\\040", " ").into(),
            options: format!("{mount_options}; {superblock_options}"),
            kind: kind.to_owned(),
            source: source.to_owned(),
        })
    }
}

/// Says whether the file system has a journal, because a sync costs much less without one. Only
/// ext4 can be made without.
fn journal(mount: &Mount) -> &'static str {
    let device = Path::new("/sys/dev/block").join(&mount.device).canonicalize().unwrap_or_default();
    let folder = Path::new("/sys/fs/ext4").join(device.file_name().unwrap_or_default());
    match (mount.kind.as_str(), read(&folder.join("journal_task")).as_str()) {
        ("ext4", "?") => "",
        ("ext4", "<none>") => " without a journal",
        ("ext4" | "xfs", _) => " with a journal",
        _ => "",
    }
}

/// Returns the model that serves a loop device's image, whose name is then `MODEL-TYPE.img`.
fn model(image: &Path, mounts: &str) -> Option<String> {
    let mut mounts = mounts.lines().filter_map(Mount::parse);
    if !mounts.any(|mount| mount.at == image && mount.source == MODEL_SOURCE) {
        return None;
    }
    let (model, _) = image.file_name()?.to_str()?.rsplit_once('-')?;
    Some(model.to_owned())
}

/// Describes the block device from sysfs: its name, write cache and scheduler.
fn device(mount: &Mount) -> String {
    let folder = Path::new("/sys/dev/block").join(&mount.device);
    let queue = |name: &str| read(&folder.join("queue").join(name));
    let name = mount.source.rsplit('/').next().unwrap_or_default();
    let loop_image = if folder.join("loop").exists() { LOOP_DEVICE } else { "" };
    let rotates = if queue("rotational") == "1" { "rotating" } else { "not rotating" };
    format!(
        "{loop_image}device {name}, {rotates}, write cache {}, FUA {}, scheduler {}",
        queue("write_cache"),
        queue("fua"),
        queue("scheduler"),
    )
}

/// Returns the trimmed text of a file, or "?" if it cannot be read.
fn read(path: &Path) -> String {
    fs::read_to_string(path).map_or_else(|_| "?".to_owned(), |text| text.trim().to_owned())
}

/// Describes the processor, memory and kernel in one line.
pub fn host() -> String {
    let cores = measure::cores();
    let gigabytes = memory_bytes() / 1_000_000_000;
    format!("{cores} cores ({}), {gigabytes} GB, Linux {}", processor(), kernel())
}

/// Returns the processor's model, or "?" if the kernel does not report it.
pub fn processor() -> String {
    measure::proc_field(&read(Path::new("/proc/cpuinfo")), "model name").unwrap_or("?").to_owned()
}

/// Returns the machine's total memory.
pub fn memory_bytes() -> u64 {
    measure::proc_bytes(&read(Path::new("/proc/meminfo")), "MemTotal").unwrap_or(0)
}

/// The kernel's release.
pub fn kernel() -> String {
    read(Path::new("/proc/sys/kernel/osrelease"))
}

/// The revision of a program that runs away from its sources, such as one from the archive.
pub const UNKNOWN_REVISION: &str = "unknown";

/// Returns the git revision of the sources, which the program is assumed to be built from.
pub fn revision() -> String {
    let git = |arguments: &[&str]| {
        let mut command = Command::new("git");
        command.args(["--no-optional-locks", "-C", env!("CARGO_MANIFEST_DIR")]).args(arguments);
        let output = command.output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let Some(revision) = git(&["rev-parse", "--short", "HEAD"]) else {
        return UNKNOWN_REVISION.to_owned();
    };
    let changes = git(&["status", "--porcelain", "--untracked-files=no"]).unwrap_or_default();
    if changes.is_empty() { revision } else { format!("{revision} with changes") }
}

/// Returns the command line without the paths of this machine, which mean nothing to a reader.
pub fn command() -> String {
    let arguments = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    let arguments: Vec<String> = arguments.map(without_path).collect();
    format!("bench-harness {}", arguments.join(" "))
}

/// Replaces the path in `PATH=LABEL` by `DIR`, and shortens an absolute path to its last part.
fn without_path(argument: String) -> String {
    match argument.split_once('=') {
        Some((option @ ("--dir" | "--fs"), place)) => {
            let label = place.split_once('=').map_or(place, |(_, label)| label);
            format!("{option} DIR={}", quoted(label))
        }
        Some((path, label)) if path.starts_with(['/', '.']) => format!("DIR={}", quoted(label)),
        _ if argument.starts_with('/') => {
            argument.rsplit('/').next().unwrap_or_default().to_owned()
        }
        _ => argument,
    }
}

fn quoted(label: &str) -> String {
    if label.contains(' ') { format!("'{label}'") } else { label.to_owned() }
}

/// Waits until the machine is nearly idle for one sampling interval, or until `timeout` is over.
pub fn await_quiet(timeout: Duration) {
    const INTERVAL: Duration = Duration::from_millis(300);
    /// The machine counts as idle if it uses less than this share of one core.
    const BUSY_MAX: f64 = 0.2;
    let started = Instant::now();
    while started.elapsed() < timeout {
        let interval_start = Instant::now();
        let cpu_before = measure::machine_cpu();
        std::thread::sleep(INTERVAL);
        let busy = measure::machine_cpu().saturating_sub(cpu_before);
        if busy.as_secs_f64() < BUSY_MAX * interval_start.elapsed().as_secs_f64() {
            return;
        }
    }
}

/// Load average of the last minute.
pub fn load() -> String {
    let text = read(Path::new("/proc/loadavg"));
    text.split(' ').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_image_that_the_model_serves_is_a_model() {
        let mounts = r"40 25 0:50 / /a\040b/fast-cloud-xfs.img rw - fuse model-disk rw";
        let model_of = |image| model(Path::new(image), mounts);
        assert_eq!(model_of("/a b/fast-cloud-xfs.img").as_deref(), Some("fast-cloud"));
        assert_eq!(model_of("/a b/my-xfs.img"), None);
    }

    #[test]
    fn a_mount_is_read() {
        let line = "36 25 7:0 / /mnt/x rw,relatime shared:1 - xfs /dev/loop0 rw,attr2,noquota";
        let mount = Mount::parse(line).expect("a mount");
        assert_eq!((mount.device.as_str(), mount.kind.as_str()), ("7:0", "xfs"));
        assert_eq!(mount.options, "rw,relatime; rw,attr2,noquota");
        assert_eq!(mount.at, Path::new("/mnt/x"));
        assert!(Mount::parse("nonsense").is_none());
    }
}
