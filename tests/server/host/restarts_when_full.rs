//! However often a server is stopped, killed and started on a full disk, records can be deleted,
//! and writes resume.

use std::fs;
use std::os::unix::fs::chown;

use super::freeing::{commit, reserve_bytes, segment_bytes};
use super::places::{NOBODY, by_nobody, public_binary};
use crate::api::admin::delete_records;
use crate::api::commits::coordinated;
use crate::size::sized;
use crate::support::batch::large;
use crate::support::load::Random;
use crate::support::mount::Mount;
use crate::support::process::{Broker, Launch, directory};
use crate::support::{ENGINES, wait};

const MIB: u64 = 1 << 20;
const RESERVE_BYTES: u64 = 4 * MIB;
/// The files that a start and a stop add may cost this much of the part that freeing needs.
const SLACK_BYTES: u64 = MIB / 4;
/// The free space of a scene, which keeps the fillings short.
const ROOM_BYTES: u64 = 24 * MIB;

/// A server, and another program that takes free space.
struct Scene<'a> {
    mount: &'a Mount,
    broker: Broker,
    /// The end of the acknowledged records.
    end: i64,
}

impl<'a> Scene<'a> {
    fn new(mount: &'a Mount, launch: Launch) -> Scene<'a> {
        fs::write(mount.outside("room"), vec![0; ROOM_BYTES as usize]).expect("it fits");
        let launch = launch.journal(true).set(&format!("uringlog.reserve.bytes={RESERVE_BYTES}"));
        let broker = launch.set("offsets.topic.num.partitions=1").start();
        wait::until("the reserve is held", || 0 < broker.gauge("unwritten_limit_bytes"));
        let mut client = broker.connect();
        client.create("topic", 1, &[("segment.bytes", "4194304")]);
        coordinated(&mut client);
        mount.fill("ballast");
        fs::remove_file(mount.outside("room")).expect("it is ours");
        let mut scene = Scene { mount, broker, end: 0 };
        scene.await_writes();
        scene
    }

    fn try_produce(&mut self, bytes: usize) -> bool {
        let response = self.broker.connect().produce("topic", 0, large(1, bytes));
        if response.error_code == 0 {
            assert!(self.end <= response.base_offset, "acknowledged records are gone");
            self.end = response.base_offset + 1;
        }
        response.error_code == 0
    }

    fn await_writes(&mut self) {
        wait::until("writes resume", || self.try_produce(100));
    }

    fn fill_by_producer(&mut self) {
        for bytes in [900_000, 20_000] {
            while self.try_produce(bytes) {}
        }
    }

    fn fill_by_group(&self) {
        let mut client = self.broker.connect();
        for offset in 0..300 {
            if commit(&mut client, offset) != 0 {
                return;
            }
        }
    }

    fn restart(self, is_killed: bool, is_filled_meanwhile: bool) -> Scene<'a> {
        let launch = if is_killed {
            self.broker.kill()
        } else {
            let (stopped, launch) = self.broker.stop();
            assert!(stopped.status.success(), "{}", stopped.output);
            launch
        };
        if is_filled_meanwhile {
            self.mount.fill_further("filler");
        }
        Scene { broker: launch.start(), ..self }
    }

    /// Deletes all records while the disk is full.
    fn free(&mut self) {
        let mut client = self.broker.connect();
        let (error, start) = delete_records(&mut client, "topic", -1);
        assert_eq!(error, 0, "{}", self.broker.output());
        assert!(self.end <= start, "acknowledged records are gone");
        // The last segment may wait for its delay, because the disk is no longer full.
        wait::until("segments are removed", || segment_bytes(self.mount, "topic") < 5 * MIB);
        self.await_writes();
        let _ = fs::remove_file(self.mount.outside("filler"));
        wait::until("the group commits", || commit(&mut client, 0) == 0);
    }

    fn check_reserve(&self) {
        let least_bytes = RESERVE_BYTES / 2 - SLACK_BYTES;
        wait::until("freeing has its part", || least_bytes <= reserve_bytes(self.mount));
    }
}

fn launch(engine: &str, mount: &Mount) -> Launch {
    Launch::at(engine, &mount.path().join("data")).wrapped(mount.wrapper())
}

fn check_random_history(mount: &Mount, is_root: bool, seed: u64) {
    let bin = directory();
    let mut random = Random::new(seed);
    let mut launch = launch(ENGINES[random.below(2) as usize], mount);
    if !is_root {
        chown(mount.outside(""), Some(NOBODY), Some(NOBODY)).expect("root may");
        launch = launch.binary(public_binary(&bin)).wrapped(by_nobody());
    }
    let mut scene = Scene::new(mount, launch.shards(1 + random.below(2) as u16));
    for _ in 0..sized(1, 4) {
        for _ in 0..sized(5, 10) {
            let choices = [(); 4].map(|()| random.below(2) == 0);
            let [by_other, by_group, is_killed, is_filled_meanwhile] = choices;
            println!("seed {seed}: {choices:?}, reserve {}", reserve_bytes(mount));
            scene.fill_by_producer();
            if by_other {
                mount.fill_further("filler");
            }
            if by_group {
                scene.fill_by_group();
            }
            scene = scene.restart(is_killed, is_filled_meanwhile);
            scene.check_reserve();
        }
        scene.fill_by_producer();
        scene.free();
    }
}

fn check_file_system(make: impl Fn(bool) -> Mount, is_root_first: bool) {
    if !crate::mounting::can_mount_images() {
        return;
    }
    for seed in 0..sized(1, 6) {
        let is_root = is_root_first == (seed % 2 == 0);
        check_random_history(&make(is_root), is_root, 2 * seed + u64::from(is_root_first));
    }
}

#[test]
fn restarts_on_a_full_ext4_cost_no_reserve() {
    check_file_system(|is_root| Mount::ext4_for(96, is_root), true);
}

#[test]
fn restarts_on_a_full_xfs_cost_no_reserve() {
    check_file_system(|_| Mount::xfs(320), false);
}

/// The first blocks that the server frees fill up the part of the disk that only root may use.
#[test]
fn a_user_starts_and_frees_a_disk_that_root_has_filled() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4_for(96, true);
    let bin = directory();
    chown(mount.outside(""), Some(NOBODY), Some(NOBODY)).expect("root may");
    let launch = launch("uring", &mount).binary(public_binary(&bin)).wrapped(by_nobody());
    let mut scene = Scene::new(&mount, launch);
    scene.fill_by_producer();
    scene.restart(true, true).free();
}

#[test]
fn a_group_commits_after_restarts_and_leaves_the_part_for_freeing() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4(96);
    let mut scene = Scene::new(&mount, launch("uring", &mount));
    scene.fill_by_producer();
    for is_killed in [true, false, true] {
        mount.fill_further("filler");
        scene = scene.restart(is_killed, true);
        scene.fill_by_producer();
        let mut client = scene.broker.connect();
        for offset in 0..50 {
            wait::until("the group commits", || commit(&mut client, offset) == 0);
        }
        scene.check_reserve();
    }
    let output = scene.broker.output();
    assert!(!output.contains("no journal") && !output.contains("another directory"), "{output}");
    assert!(scene.broker.get("/status").contains("The disk is full."));
    scene.free();
}

#[test]
fn a_directory_without_its_reserve_recovers_with_a_few_megabytes() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4(96);
    let mut scene = Scene::new(&mount, launch("uring", &mount));
    fs::write(mount.outside("few"), vec![0; 3 * MIB as usize]).expect("it fits");
    scene.fill_by_producer();
    let launch = scene.broker.stop().1;
    fs::remove_file(mount.outside("data/uringlog-reserve")).expect("a stop keeps it");
    mount.fill_further("filler");
    fs::write(mount.outside("few"), []).expect("it is ours");
    fs::write(mount.outside("few"), vec![0; 2 * MIB as usize]).expect("it fits");

    scene = Scene { broker: launch.start(), ..scene };
    assert!(scene.broker.output().contains("this run has no commit journals"));
    scene.fill_by_producer();
    scene.check_reserve();
    mount.fill_further("filler");
    scene.free();
}
