//! Cursors, the verdict on the device's speed and the scheduler together, beside light producers.

use std::collections::VecDeque;

use super::{CARD, CLOUD, Device, Event, FAST_CLOUD, LOCAL, MIB, Producers, SECOND, World};
use crate::disk::scheduler::queue::Grant;
use crate::disk::scheduler::read_ahead::{Circumstances, Memory, ReadAhead, Share, Way};
use crate::disk::scheduler::speed::Speed;

const BUFFER_BYTES: u64 = 32 * MIB;
const FILE_END: u64 = 1 << 40;
/// A reader asks for more this long after it has got a response.
const ROUND_TRIP_US: u64 = 300;

struct Replay {
    world: World,
    speed: Speed,
    readers: Vec<Reader>,
    /// The limit of each read.
    asked: u64,
    loaded_bytes: u64,
    /// The most that all cursors have held ahead of their readers, while their loads were direct.
    ahead_bytes_max: u64,
    append_latencies_us: Vec<u64>,
}

struct Reader {
    cursor: ReadAhead,
    at: u64,
    loaded_to: u64,
    /// The end of the read that waits.
    waits_for: Option<u64>,
    is_in_queue: bool,
    /// The ends of the loads in flight.
    loads: VecDeque<u64>,
}

impl Replay {
    fn run(device: Device, readers: usize, asked: u64) -> Replay {
        let new_reader = || Reader {
            cursor: ReadAhead::new(0, 0),
            at: 0,
            loaded_to: 0,
            waits_for: None,
            is_in_queue: false,
            loads: VecDeque::new(),
        };
        let mut replay = Replay {
            world: World::new(device, Producers::Light, 0),
            speed: Speed::default(),
            readers: std::iter::repeat_with(new_reader).take(readers).collect(),
            asked,
            loaded_bytes: 0,
            ahead_bytes_max: 0,
            append_latencies_us: Vec::new(),
        };
        (0..readers).for_each(|reader| replay.begin_read(reader));
        // The scheduler and the verdict on the speed settle first.
        for end_us in [2 * SECOND, 5 * SECOND] {
            replay.ahead_bytes_max = 0;
            replay.append_latencies_us.clear();
            while replay.world.now_us < end_us {
                replay.step();
            }
        }
        replay.append_latencies_us.sort_unstable();
        replay
    }

    fn step(&mut self) {
        let world = &mut self.world;
        let ((time_us, _), event) = world.events.pop_first().expect("there is always a tick");
        world.now_us = time_us;
        match event {
            Event::Tick => world.tick(),
            Event::Appended { bytes, since_us } => {
                self.append_latencies_us.push(time_us - since_us);
                world.complete_append(bytes);
            }
            Event::Read { reader, grant } => self.end_load(reader, grant),
            Event::Returned { reader } => self.begin_read(reader),
        }
        while let Some((reader, grant)) = self.world.queue.grant(time_us) {
            self.begin_load(reader, grant);
        }
    }

    fn memory(&self) -> Memory {
        let cursors = self.readers.len().try_into().expect("few");
        Memory { buffer_bytes: BUFFER_BYTES, page_cache_bytes: 256 * MIB, cursors }
    }

    fn way(&self, reader: usize) -> Way {
        self.readers[reader].cursor.way(Circumstances {
            is_direct_allowed: true,
            is_device_fast: self.speed.is_fast(),
            is_read_again: false,
        })
    }

    fn share(&self, reader: usize) -> Share {
        self.memory().share(self.way(reader), self.asked)
    }

    fn begin_read(&mut self, index: usize) {
        self.readers[index].cursor.begin_read(self.asked);
        let read_bytes = self.share(index).read_bytes.min(self.asked);
        let reader = &mut self.readers[index];
        reader.waits_for = Some(reader.at + read_bytes);
        reader.cursor.need(reader.at + read_bytes);
        self.go_on(index);
    }

    /// Ends the reader's read if its bytes are there, and asks for the cursor's next load.
    fn go_on(&mut self, index: usize) {
        let ahead_bytes = self.share(index).ahead_bytes;
        let bytes_max = self.memory().load_bytes_max(self.way(index));
        let reader = &mut self.readers[index];
        let world = &mut self.world;
        if let Some(end) = reader.waits_for.take_if(|end| *end <= reader.loaded_to) {
            reader.cursor.end_read(reader.at..end, 0, ahead_bytes);
            reader.at = end;
            world.add_event(world.now_us + ROUND_TRIP_US, Event::Returned { reader: index });
        }
        if !reader.is_in_queue
            && let Some(load) = reader.cursor.next_load(FILE_END, bytes_max)
        {
            reader.is_in_queue = true;
            world.queue.push(index, reader.cursor.request(&load), world.now_us, world.foreground);
        }
    }

    fn begin_load(&mut self, index: usize, grant: Grant) {
        let reader = &mut self.readers[index];
        let load = reader.cursor.next_load(FILE_END, grant.bytes).expect("the cursor has asked");
        reader.cursor.begin_load(load.end);
        reader.loads.push_back(load.end);
        reader.is_in_queue = false;
        self.loaded_bytes += load.end - load.start;
        let done_us = self.world.transfer(Some(index), load.end - load.start);
        self.world.add_event(done_us, Event::Read { reader: index, grant });

        if self.way(index) == Way::Direct {
            let ahead = self.readers.iter().map(|reader| reader.cursor.requested_to() - reader.at);
            self.ahead_bytes_max = self.ahead_bytes_max.max(ahead.sum());
        }
        self.go_on(index);
    }

    fn end_load(&mut self, index: usize, grant: Grant) {
        let world = &mut self.world;
        world.queue.complete(grant, world.now_us, world.foreground);
        self.speed.record(grant.bytes, grant.age_us(world.now_us), world.now_us);
        let reader = &mut self.readers[index];
        reader.loaded_to = reader.loads.pop_front().expect("the load was in flight");
        self.go_on(index);
    }

    fn read_bytes(&self) -> impl Iterator<Item = u64> {
        self.readers.iter().map(|reader| reader.at)
    }
}

#[test]
fn cursors_get_most_of_the_device_and_leave_appends_a_short_queue() {
    for device in [LOCAL, CLOUD, FAST_CLOUD, CARD] {
        for (readers, asked) in [(1, MIB), (1, 8 * MIB), (6, MIB), (6, 32 << 10)] {
            let replay = Replay::run(device, readers, asked);
            let case = format!("{device:?}, {readers} readers of {asked} bytes");
            let read: u64 = replay.read_bytes().sum();
            let readers_bytes_per_us = replay.memory().cursors * asked / ROUND_TRIP_US;
            let possible = device.mb_per_second.min(readers_bytes_per_us) * replay.world.now_us;
            assert!(possible / 2 <= read, "{case}: {read} of {possible}");

            let latencies_us = &replay.append_latencies_us;
            let trip_us = device.latency_us + (128 << 10) / device.mb_per_second;
            let p99_us = latencies_us[latencies_us.len() * 99 / 100];
            assert!(p99_us <= (4 * trip_us).max(1_500), "{case}: {p99_us}");
        }
    }
}

#[test]
fn only_the_local_disk_is_read_directly() {
    for (device, way) in [
        (LOCAL, Way::Direct),
        (CLOUD, Way::PageCache),
        (FAST_CLOUD, Way::PageCache),
        (CARD, Way::PageCache),
    ] {
        assert_eq!(Replay::run(device, 6, MIB).way(0), way, "{device:?}");
    }
}

#[test]
fn any_number_of_cursors_stays_within_the_buffers_and_none_is_left_behind() {
    for (readers, asked) in [(1, 50 * MIB), (3, MIB), (15, MIB), (24, MIB), (90, 64 << 10)] {
        let replay = Replay::run(LOCAL, readers, asked);
        let case = format!("{readers} readers of {asked} bytes");
        assert!(replay.ahead_bytes_max <= BUFFER_BYTES, "{case}: {}", replay.ahead_bytes_max);
        let read: u64 = replay.read_bytes().sum();
        assert!(replay.loaded_bytes <= read + BUFFER_BYTES, "{case}: each byte is loaded once");
        let mean = read / replay.memory().cursors;
        assert!(replay.read_bytes().all(|bytes| mean / 2 <= bytes), "{case}");
    }
}
