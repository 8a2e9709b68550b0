//! The scheduler's rules on a simulated device, in simulated time.
//!
//! The device serves requests in their order, at a limited bandwidth and rate of requests, and then
//! adds its latency. It may have to seek from one file to another. A request of the background may
//! be seen late, as on a busy processor.

mod cursors;

use std::collections::BTreeMap;

use super::lag::Lag;
use super::queue::{Grant, Queue, REQUEST_BYTES_MIN, Request};
use super::window::Foreground;

const SECOND: u64 = 1_000_000;
const MIB: u64 = 1 << 20;

#[derive(Clone, Copy, Debug)]
struct Device {
    latency_us: u64,
    requests_per_second: u64,
    mb_per_second: u64,
    seek_us: u64,
}

const LOCAL: Device =
    Device { latency_us: 100, requests_per_second: 100_000, mb_per_second: 1_250, seek_us: 0 };
const CLOUD: Device =
    Device { latency_us: 1_000, requests_per_second: 3_000, mb_per_second: 125, seek_us: 0 };
const FAST_CLOUD: Device = Device { requests_per_second: 16_000, mb_per_second: 500, ..CLOUD };
const CARD: Device =
    Device { latency_us: 2_000, requests_per_second: 500, mb_per_second: 20, seek_us: 0 };
const SPINNING: Device = Device { mb_per_second: 180, seek_us: 6_000, ..LOCAL };
const DEVICES: [Device; 4] = [LOCAL, CLOUD, FAST_CLOUD, CARD];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Producers {
    /// Small appends are timed, but the scheduler does not see them: each could be the first.
    Unseen,
    /// A hundred small appends a second, or twenty on a disk that seeks.
    Light,
    /// Four appends of this size are always in flight.
    FullSpeed(u64),
}

enum Event {
    Tick,
    Appended { bytes: u64, since_us: u64 },
    Read { reader: usize, grant: Grant },
    Returned { reader: usize },
}

struct World {
    device: Device,
    producers: Producers,
    /// Each reader's lag. The first `followers` read the log that the producers write.
    lags: Vec<Lag>,
    followers: usize,
    /// The delays with which completions of reads are seen, in turn.
    delays_us: Vec<u64>,
    queue: Queue<usize>,
    now_us: u64,
    device_free_us: u64,
    /// The reader of the last request, or `None` after an append.
    head: Option<usize>,
    /// The events, by their time and their number.
    events: BTreeMap<(u64, usize), Event>,
    event_count: usize,
    foreground: Foreground,
}

/// The measurements of some seconds.
#[derive(Default, Debug)]
struct Outcome {
    read_mb: Vec<u64>,
    appended_mb: u64,
    append_p99_us: u64,
    mean_piece_bytes: u64,
}

impl World {
    fn new(device: Device, producers: Producers, readers: usize) -> World {
        let mut world = World {
            device,
            producers,
            lags: vec![Lag::new(0); readers],
            followers: 0,
            delays_us: vec![30],
            queue: Queue::default(),
            now_us: 0,
            device_free_us: 0,
            head: None,
            events: BTreeMap::new(),
            event_count: 0,
            foreground: Foreground { bytes: 0, is_appending: producers != Producers::Unseen },
        };
        (0..readers).for_each(|reader| world.ask(reader));
        world.add_event(0, Event::Tick);
        if let Producers::FullSpeed(bytes) = producers {
            (0..4).for_each(|_| world.append(bytes));
        }
        world
    }

    /// Lets the scheduler settle for two seconds, and measures the next ten.
    fn measure(&mut self) -> Outcome {
        self.run(2);
        self.run(10)
    }

    fn run(&mut self, seconds: u64) -> Outcome {
        let end_us = self.now_us + seconds * SECOND;
        let mut read = vec![0; self.lags.len()];
        let mut appended = 0;
        let mut pieces = 0;
        let mut latencies = vec![0];
        while self.now_us < end_us {
            let ((time_us, _), event) = self.events.pop_first().expect("there is always a tick");
            self.now_us = time_us;
            match event {
                Event::Tick => self.tick(),
                Event::Appended { bytes, since_us } => {
                    appended += bytes;
                    latencies.push(self.now_us - since_us);
                    self.complete_append(bytes);
                }
                Event::Read { reader, grant } => {
                    read[reader] += grant.bytes;
                    pieces += 1;
                    self.complete_read(reader, grant);
                }
                Event::Returned { .. } => unreachable!("only the reader of a cursor pauses"),
            }
            self.start_reads();
        }
        latencies.sort_unstable();
        Outcome {
            read_mb: read.iter().map(|bytes| bytes / seconds / SECOND).collect(),
            mean_piece_bytes: read.iter().sum::<u64>() / pieces.max(1),
            appended_mb: appended / seconds / SECOND,
            append_p99_us: latencies[latencies.len() * 99 / 100],
        }
    }

    fn tick(&mut self) {
        if !matches!(self.producers, Producers::FullSpeed(_)) {
            self.append(4096);
        }
        let pause_us = if self.device.seek_us == 0 { 10_007 } else { 50_007 };
        self.add_event(self.now_us + pause_us, Event::Tick);
    }

    fn append(&mut self, bytes: u64) {
        let done_us = self.transfer(None, bytes);
        self.add_event(done_us, Event::Appended { bytes, since_us: self.now_us });
    }

    fn complete_append(&mut self, bytes: u64) {
        if self.producers != Producers::Unseen {
            self.foreground.bytes += bytes.max(REQUEST_BYTES_MIN);
        }
        if let Producers::FullSpeed(bytes) = self.producers {
            self.append(bytes);
        }
    }

    fn ask(&mut self, reader: usize) {
        let class = self.lags[reader].class();
        let request = Request { bytes: 8 * MIB, class };
        self.queue.push(reader, request, self.now_us, self.foreground);
    }

    fn start_reads(&mut self) {
        while let Some((reader, grant)) = self.queue.grant(self.now_us) {
            self.delays_us.rotate_left(1);
            let seen_us = self.transfer(Some(reader), grant.bytes) + self.delays_us[0];
            self.add_event(seen_us, Event::Read { reader, grant });
            self.ask(reader);
        }
    }

    fn complete_read(&mut self, reader: usize, grant: Grant) {
        self.queue.complete(grant, self.now_us, self.foreground);
        let inflow = if reader < self.followers { self.foreground.bytes } else { 0 };
        self.lags[reader].advance(grant.bytes, inflow);
    }

    /// Puts a request into the device's queue, and returns the time of its completion.
    fn transfer(&mut self, reader: Option<usize>, bytes: u64) -> u64 {
        let seek_us = if self.head == reader { 0 } else { self.device.seek_us };
        self.head = reader;
        let service_us =
            (bytes / self.device.mb_per_second).max(SECOND / self.device.requests_per_second);
        self.device_free_us = self.device_free_us.max(self.now_us) + seek_us + service_us;
        self.device_free_us + self.device.latency_us
    }

    fn add_event(&mut self, time_us: u64, event: Event) {
        self.event_count += 1;
        self.events.insert((time_us, self.event_count), event);
    }

    /// Checks that the readers get this percentage of the bandwidth, and appends a short queue.
    #[track_caller]
    fn check(&mut self, percent_min: u64) {
        let outcome = self.measure();
        let device = self.device;
        let percent = outcome.read_mb.iter().sum::<u64>() * 100 / device.mb_per_second;
        let trip_us = device.latency_us + device.seek_us + (128 << 10) / device.mb_per_second;
        let pieces_us = (3 * trip_us).max(1_500);
        // Only the first append after a pause meets the longer queue of an idle disk.
        let queue_us = if self.producers == Producers::Unseen {
            (4 * pieces_us).max(10_000)
        } else {
            pieces_us
        };
        let limit_us = queue_us + 2 * device.seek_us;
        assert!(percent_min <= percent, "{device:?}: {outcome:?}");
        assert!(outcome.append_p99_us <= limit_us, "{device:?}: {outcome:?}");
    }
}

#[test]
fn appends_stay_near_the_latency_of_the_device() {
    for device in DEVICES {
        for readers in [1, 4] {
            World::new(device, Producers::Light, readers).check(60);
        }
    }
}

#[test]
fn readers_alone_get_the_bandwidth_with_a_short_queue() {
    for device in [LOCAL, CLOUD, FAST_CLOUD] {
        World::new(device, Producers::Unseen, 1).check(90);
    }
}

#[test]
fn pieces_grow_on_a_disk_that_seeks() {
    for readers in [1, 2, 4, 16] {
        World::new(SPINNING, Producers::Unseen, readers).check(65);
        World::new(SPINNING, Producers::Light, readers).check(44);
    }
}

#[test]
fn pieces_stay_small_where_larger_ones_gain_little() {
    let outcome = World::new(CARD, Producers::Light, 4).measure();
    assert!(outcome.mean_piece_bytes <= 256 << 10, "{outcome:?}");
}

#[test]
fn the_first_append_ends_the_long_queue_of_an_idle_disk() {
    let mut world = World::new(CLOUD, Producers::Unseen, 4);
    world.run(2);
    world.producers = Producers::Light;
    world.foreground.is_appending = true;
    assert!(world.run(3).append_p99_us <= 5_000);
}

#[test]
fn beside_producers_at_full_speed_readers_get_a_quarter() {
    for device in DEVICES {
        for bytes in [64 << 10, MIB] {
            let mut world = World::new(device, Producers::FullSpeed(bytes), 1);
            world.run(5);
            let outcome = world.measure();
            assert!(device.mb_per_second / 4 <= outcome.read_mb[0], "{device:?}: {outcome:?}");
            assert!(device.mb_per_second / 6 <= outcome.appended_mb, "{device:?}: {outcome:?}");
        }
    }
}

#[test]
fn followers_get_more_than_the_inflow_and_starve_no_other_reader() {
    for device in [LOCAL, CLOUD, FAST_CLOUD] {
        let mut world = World::new(device, Producers::FullSpeed(MIB), 4);
        world.followers = 2;
        let outcome = world.measure();
        let (followers, others) = outcome.read_mb.split_at(2);
        assert!(followers.iter().all(|mb| outcome.appended_mb * 5 / 4 < *mb), "{outcome:?}");
        assert!(others.iter().all(|mb| 0 < *mb), "{outcome:?}");
    }
}

#[test]
fn the_window_follows_a_tenfold_change_in_either_direction() {
    let slow_to_answer = Device { latency_us: 10_000, ..FAST_CLOUD };
    let narrow = Device { mb_per_second: 50, ..FAST_CLOUD };
    let mut world = World::new(LOCAL, Producers::Light, 4);
    for device in
        [LOCAL, CLOUD, LOCAL, FAST_CLOUD, slow_to_answer, FAST_CLOUD, narrow, SPINNING, CLOUD]
    {
        world.device = device;
        world.check(50);
    }
}

#[test]
fn a_stall_piles_up_little_and_leaves_no_trace() {
    let mut world = World::new(FAST_CLOUD, Producers::Light, 4);
    world.run(1);
    let stall_end_us = world.now_us + 10 * SECOND;
    world.device_free_us = stall_end_us;
    world.run(10);
    assert!(world.device_free_us < stall_end_us + SECOND / 10);
    world.check(60);
}

#[test]
fn a_busy_processor_leaves_most_of_the_window() {
    let undisturbed = World::new(LOCAL, Producers::Light, 1).measure();
    for delays_us in [vec![3_000], vec![30, 4_000, 30], vec![2_000, 30, 4_000, 3_000, 30]] {
        let mut world = World::new(LOCAL, Producers::Light, 1);
        world.run(1);
        world.delays_us = delays_us;
        let outcome = world.measure();
        // A prompt piece beside a late one is alone at the device, and shows a little less rate.
        assert!(
            undisturbed.mean_piece_bytes / 2 <= outcome.mean_piece_bytes,
            "{:?}: {outcome:?}",
            world.delays_us
        );
    }
}

#[test]
fn a_request_that_never_completes_holds_no_share() {
    let mut world = World::new(CLOUD, Producers::Light, 4);
    world.run(1);
    world.events.retain(|_, event| !matches!(event, Event::Read { .. }));
    world.check(60);
}
