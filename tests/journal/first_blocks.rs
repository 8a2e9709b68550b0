//! What a start does to a journal's file before it trusts it, and how much of it it reads.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use uringlog::disk::plain::PlainDisk;
use uringlog::disk::{Disk, DiskError, Finished, Listed, Plan, Step};
use uringlog::format::journal::{
    BLOCK_BYTES, RECORDS_START, RecordBuilder, RecordHeader, Superblock,
};
use uringlog::format::properties::DirectoryId;
use uringlog::log::manager::journal::{JournalLayout, make, replay, retire};
use uringlog::units::ByteCount;

const ID: DirectoryId = DirectoryId([7; 16]);
const LENGTH: u64 = 1 << 20;
const MARKER: &str = ".kafka_cleanshutdown";

/// Real files, and a kernel that holds a dead process's write back until the file is shortened.
struct Host {
    root: tempfile::TempDir,
    disk: PlainDisk,
    late: Option<Superblock>,
    read_bytes: u64,
}

impl Host {
    fn with_journal() -> (Host, Superblock) {
        let root = tempfile::tempdir().expect("a temporary directory");
        let mut disk = PlainDisk::new(16, None);
        let wanted = JournalLayout { directory: ID, shards: 1, length: ByteCount(LENGTH) };
        let made = make(&mut disk, 0, &root.path().into(), wanted, &mut || 5).expect("made");
        (Host { root, disk, late: None, read_bytes: 0 }, made[0])
    }

    fn file(&self) -> fs::File {
        let path = self.root.path().join("shard-0.journal");
        fs::File::options().write(true).open(path).expect("it was made")
    }

    fn write_record(&self, Superblock { generation, .. }: Superblock) {
        let mut block = [0; BLOCK_BYTES];
        let header = RecordHeader { generation, sequence: 0, tail: 0, overlap: 0 };
        RecordBuilder::default().finish(&mut block, header);
        self.file().write_all_at(&block, RECORDS_START).expect("it is ours");
    }

    /// Records found, and bytes read for it.
    fn replay(&mut self) -> (u64, u64) {
        let root = self.root.path().into();
        let report = replay(self, 0, &root, ID, 1, 6).expect("it is ours");
        (report.journals[0].records, std::mem::take(&mut self.read_bytes))
    }
}

impl Disk for Host {
    fn submit(&mut self, plan: Plan) {
        let mut now = self.file().metadata().expect("it is open").len();
        for step in &plan.steps {
            match step {
                Step::Read { bytes, .. } => self.read_bytes += bytes.len() as u64,
                Step::Allocate { length, .. } => now = length.0,
                Step::Truncate { length, .. } if length.0 < now => {
                    self.late.take().into_iter().for_each(|round| self.write_record(round));
                }
                _ => {}
            }
        }
        self.disk.submit(plan);
    }

    fn enter(&mut self) {}

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        self.disk.reap(wait)
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        self.disk.list(directory)
    }
}

#[test]
fn a_dead_servers_write_has_landed_before_the_journal_is_read() {
    let (mut host, round) = Host::with_journal();
    host.late = Some(round);
    assert_eq!(host.replay().0, 1);
    assert_eq!(host.file().metadata().expect("it is open").len(), LENGTH);
}

#[test]
fn a_journal_is_read_once_after_a_crash_and_by_its_first_blocks_after_a_stop() {
    let (mut host, round) = Host::with_journal();
    host.write_record(round);
    let (records, bytes) = host.replay();
    assert!(records == 1 && bytes < LENGTH + 6 * 4096, "{records} records, {bytes} bytes");
    fs::write(host.root.path().join(MARKER), "").expect("it is ours");
    let (records, bytes) = host.replay();
    assert!(records == 0 && bytes < 3 * 4096, "{records} records, {bytes} bytes");
    assert!(host.root.path().join(MARKER).exists());
}

/// The count was removed by hand, and another broker has stopped in order since.
#[test]
fn records_are_found_whatever_the_other_files_say() {
    let (mut host, round) = Host::with_journal();
    host.write_record(round);
    retire(&mut host.disk, 0, &host.root.path().into()).expect("it is ours");
    fs::write(host.root.path().join(MARKER), "").expect("it is ours");
    assert_eq!(host.replay().0, 1);
    assert!(!host.root.path().join(MARKER).exists());
}
