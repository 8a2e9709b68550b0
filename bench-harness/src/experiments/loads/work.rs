//! The loads: their topics, and what the clients do in a turn.

use std::fs;
use std::time::{Duration, Instant};

use uringlog::client::{NewTopic, timestamp};

use super::contender::{Contender, Moved, Spent};
use crate::cell::Context;
use crate::engines::librdkafka::{Librdkafka, Running};
use crate::engines::server::{Server, block_on};
use crate::engines::{files, topic};
use crate::experiments::load::drive::{Watch, drive};
use crate::experiments::load::{Kind, Measured, Pace, Plan, Reach, Tally, keyed_batch};
use crate::experiments::{page_cache, warm};
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::{f64_of, u64_of};

pub const KEYED_RECORDS: usize = 16;
pub const KEYED_VALUE_BYTES: usize = 240;
/// The requests that a producer has in flight: the default of Kafka's Java client.
pub const IN_FLIGHT: usize = 5;
pub const LARGE_RECORD_BYTES: u64 = 1000;
/// The one partition of the topic [`LARGE`].
pub const LARGE_FOLDER: &str = "large-0";

const KEYED: &str = "keyed";
const LARGE: &str = "large";
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// If retention has deleted nothing while this much was produced, the measurement fails.
const UNDELETED_BYTES_MAX: u64 = 1 << 30;
const PATIENCE: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Load {
    Keyed,
    /// Keyed batches at this many bytes a second.
    KeyedAt(u64),
    KeyedOnAllShards,
    /// 1 MB batches, with so many consumers at the end of the log.
    Tail(usize),
    Retention,
    Backlog,
}

pub struct Work<'a> {
    pub context: &'a Context,
    /// The librdkafka client, which is present for every load that is not keyed.
    pub librdkafka: Option<&'a Librdkafka>,
}

impl Load {
    /// Whether the load is keyed batches at full speed, and nothing else.
    pub fn is_keyed(self) -> bool {
        matches!(self, Load::Keyed | Load::KeyedOnAllShards)
    }

    fn topics(self) -> &'static [&'static str] {
        match self {
            Load::Keyed | Load::KeyedAt(_) | Load::KeyedOnAllShards => &[KEYED],
            Load::Tail(_) | Load::Retention => &[LARGE],
            Load::Backlog => &[KEYED, LARGE],
        }
    }
}

impl Work<'_> {
    /// Creates the load's topics, and the backlog.
    pub fn prepare(&self, contender: &Contender<'_>, load: Load) -> Result<(), ExperimentError> {
        let server = &contender.server;
        let bytes = self.number("turn_bytes");
        let segment = (bytes / 16).clamp(SEGMENT_BYTES_MIN, 1 << 30);
        let retention = [
            ("segment.bytes", segment),
            ("retention.bytes", 2 * segment),
            ("file.delete.delay.ms", 0),
        ];
        let configs = if load == Load::Retention { retention.iter() } else { [].iter() };
        let configs =
            Vec::from_iter(configs.map(|config| (config.0.to_owned(), config.1.to_string())));
        contender.awake(|| {
            for name in load.topics().iter().copied() {
                let partitions = if name == KEYED {
                    self.context.parameters.small("keyed_partitions")
                } else {
                    1
                };
                let configs = configs.clone();
                let new =
                    NewTopic { name: name.into(), partitions, replication_factor: 1, configs };
                create_topic(server, new)?;
            }
            if load == Load::Backlog {
                self.produce(server, 2 * bytes, 0, &mut Moved::default())?;
            }
            contender.settle(self.context)
        })
    }

    /// Deletes the load's topics on a server that stays up, and waits until their files are gone.
    pub fn clear(&self, contender: &Contender<'_>, load: Load) -> Result<(), ExperimentError> {
        let server = &contender.server;
        let is_left = |name: &str| load.topics().iter().any(|topic| name.starts_with(topic));
        let until = Instant::now() + PATIENCE;
        contender.awake(|| {
            for name in load.topics() {
                block_on(async { Ok(server.client().await?.delete_topic(name).await?) })?;
            }
            let list = || fs::read_dir(&server.data).doing_to("list", &server.data);
            while list()?.flatten().any(|entry| is_left(&entry.file_name().to_string_lossy())) {
                self.context.check()?;
                if until < Instant::now() {
                    return Err(ExperimentError::Wrong(format!(
                        "{} keeps a topic",
                        contender.engine
                    )));
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            contender.settle(self.context)
        })
    }

    /// Runs one turn: a lead-in that doesn't count, then the part that does.
    pub fn turn(
        &self,
        contender: &Contender<'_>,
        load: Load,
        spent: &mut Spent,
    ) -> Result<(), ExperimentError> {
        let server = &contender.server;
        let bytes = self.number("turn_bytes");
        let time = Duration::from_millis(self.number("turn_ms"));
        if load == Load::Backlog {
            page_cache::drop_folder(&server.data.join(LARGE_FOLDER))?;
        }
        warm::touch_and_free(match load {
            Load::Keyed | Load::KeyedOnAllShards => bytes / 2,
            Load::KeyedAt(rate) => 2 * rate,
            // Any more memory would go back to the virtual machine's host before the turn has used
            // it, and that stalls the disk.
            Load::Tail(_) | Load::Backlog | Load::Retention => bytes,
        });
        let lead_in = |moved: &mut Moved| match load {
            Load::Keyed | Load::KeyedOnAllShards | Load::Backlog => {
                self.flat_out(server, time / 6, bytes, moved)
            }
            // The schedule of this load has its own lead-in.
            Load::KeyedAt(_) => Ok(()),
            Load::Tail(0) | Load::Retention => self.produce(server, bytes / 4, 0, moved),
            // With consumers uringlog's write cache grows to its full size first.
            Load::Tail(consumers) => self.produce(server, bytes / 4 * 3, consumers, moved),
        };
        let counted = |moved: &mut Moved| match load {
            Load::Keyed | Load::KeyedOnAllShards => self.flat_out(server, time, bytes, moved),
            Load::KeyedAt(rate) => self.at_rate(server, at_rate(time), rate, moved),
            Load::Tail(consumers) => self.produce(server, bytes, consumers, moved),
            Load::Retention => self.produce_beside_retention(server, 2 * bytes, moved),
            Load::Backlog => self.drain(server, 2 * bytes, moved),
        };
        contender.awake(|| {
            lead_in(&mut Moved::default())?;
            contender.count(self.context, spent, counted)
        })
    }

    fn flat_out(
        &self,
        server: &Server,
        time: Duration,
        turn_bytes: u64,
        moved: &mut Moved,
    ) -> Result<(), ExperimentError> {
        // The limit on requests keeps a fast disk from filling up.
        let pace = Pace::Closed { requests_max: turn_bytes / 2 / keyed_batch_bytes() };
        let measured = self.keyed(server, pace, time, &mut |_, _| self.context.check())?;
        moved.bytes += measured.tally.bytes();
        moved.time += measured.after;
        Ok(())
    }

    fn at_rate(
        &self,
        server: &Server,
        time: Duration,
        rate: u64,
        moved: &mut Moved,
    ) -> Result<(), ExperimentError> {
        let measured = self.keyed(server, paced(rate), time, &mut |_, _| self.context.check())?;
        moved.bytes += measured.tally.bytes();
        moved.time += measured.after.saturating_sub(measured.plan.warm_up).max(time);
        add_latencies(moved, &measured.tally);
        Ok(())
    }

    /// The time is that of the slowest client, so consumers that fall behind lower the throughput.
    fn produce(
        &self,
        server: &Server,
        bytes: u64,
        consumers: usize,
        moved: &mut Moved,
    ) -> Result<(), ExperimentError> {
        let records = bytes / LARGE_RECORD_BYTES;
        let first = end_offset(server)?;
        let client = self.client();
        let address = server.address.as_str();
        let consume = |_| client.consume(address, LARGE, first, records, "");
        let mut running = (0..consumers).map(consume).collect::<Result<Vec<_>, _>>()?;
        let options = format!(
            "-p 0 -s {LARGE_RECORD_BYTES} -X batch.size=1000000 -X linger.ms=5 \
             -X max.in.flight={IN_FLIGHT} -X queue.buffering.max.kbytes=200000"
        );
        running.insert(0, client.produce(address, LARGE, records, &options)?);
        let mut time = Duration::ZERO;
        for one in running {
            let finished = one.finish(self.context)?;
            time = time.max(finished.time);
            moved.outside_cpu += finished.cpu;
        }
        moved.bytes += records * LARGE_RECORD_BYTES;
        moved.time += time;
        match end_offset(server)? - first {
            stored if stored == records => Ok(()),
            stored => {
                Err(ExperimentError::Wrong(format!("{records} records became {stored} in the log")))
            }
        }
    }

    /// Produces until retention has deleted a segment, because a turn may be shorter than
    /// retention's interval.
    fn produce_beside_retention(
        &self,
        server: &Server,
        bytes: u64,
        moved: &mut Moved,
    ) -> Result<(), ExperimentError> {
        let oldest = || -> Result<u64, ExperimentError> {
            let names = files::listing(&server.data.join(LARGE_FOLDER))?;
            let bases = names.iter().filter_map(|file| file.0.split_once(".log")?.0.parse().ok());
            Ok(bases.min().unwrap_or_default())
        };
        let before = oldest()?;
        for _ in 0..UNDELETED_BYTES_MAX.div_ceil(bytes) {
            self.produce(server, bytes, 0, moved)?;
            let records = oldest()?.saturating_sub(before);
            if 0 < records {
                moved.deleted_bytes += records * LARGE_RECORD_BYTES;
                return Ok(());
            }
        }
        Err(ExperimentError::Wrong("retention deleted nothing while it was measured".to_owned()))
    }

    /// The producers begin before the consumer, and end with it.
    fn drain(&self, server: &Server, bytes: u64, moved: &mut Moved) -> Result<(), ExperimentError> {
        let records = bytes / LARGE_RECORD_BYTES;
        let mut consumer: Option<Running> = None;
        let mut watch = |elapsed: Duration, tally: &mut Tally| {
            if consumer.is_none() && self.lead_in() <= elapsed {
                // The consumer gets a lower priority. It shares a core with the producers, whose
                // lateness would count as latency.
                consumer
                    .insert(self.client().consume(
                        server.address.as_str(),
                        LARGE,
                        0,
                        records,
                        "",
                    )?)
                    .lower_priority()?;
            }
            tally.is_stopped = consumer.as_ref().is_some_and(Running::is_over);
            self.context.check()
        };
        let pace = paced(self.number("backlog_rate"));
        let measured = self.keyed(server, pace, PATIENCE, &mut watch)?;
        let finished = consumer.expect("the schedule outlasts its lead-in").finish(self.context)?;
        moved.bytes += records * LARGE_RECORD_BYTES;
        moved.bytes_beside += measured.tally.bytes_ever();
        moved.time += finished.time;
        moved.outside_cpu += finished.cpu;
        add_latencies(moved, &measured.tally);
        Ok(())
    }

    fn keyed(
        &self,
        server: &Server,
        pace: Pace,
        counted: Duration,
        watch: Watch<'_>,
    ) -> Result<Measured, ExperimentError> {
        let plan = Plan {
            partitions: self.context.parameters.small("keyed_partitions"),
            pace,
            connections: self.context.parameters.small("producers"),
            reach: Reach::Keyed,
            in_flight: IN_FLIGHT,
            batch_records: KEYED_RECORDS,
            record_bytes: KEYED_VALUE_BYTES,
            fetch_bytes: 1,
            warm_up: if matches!(pace, Pace::Rate(_)) { self.lead_in() } else { Duration::ZERO },
            counted,
            ..Plan::new(Kind::Produce, &server.address, KEYED)
        };
        block_on(drive(plan, watch))?.whole()
    }

    fn lead_in(&self) -> Duration {
        Duration::from_millis(self.number("turn_ms")) / 6
    }

    fn client(&self) -> &Librdkafka {
        self.librdkafka.expect("without it only keyed loads are run")
    }

    fn number(&self, name: &str) -> u64 {
        self.context.parameters.number(name)
    }
}

/// Creates a topic, and waits until all its partitions are there.
pub fn create_topic(server: &Server, new: NewTopic) -> Result<(), ExperimentError> {
    let name = new.name.clone();
    let partitions = new.partitions;
    block_on(async {
        let client = server.client().await?;
        topic::create(&client, new).await?;
        Ok(topic::await_partitions(&client, &name, 0..partitions).await?)
    })
}

/// Returns the length of a turn at a fixed rate, which has to outlast uringlog's interval of
/// background syncs.
pub fn at_rate(turn: Duration) -> Duration {
    turn * 5 / 2
}

pub fn keyed_batch_bytes() -> u64 {
    u64_of(keyed_batch(KEYED_RECORDS, &[0; KEYED_VALUE_BYTES]).len())
}

pub fn paced(bytes_per_second: u64) -> Pace {
    Pace::Rate(f64_of(bytes_per_second) / f64_of(keyed_batch_bytes()))
}

fn add_latencies(moved: &mut Moved, tally: &Tally) {
    moved.latency.append(&tally.latencies);
    moved.late_p99 = moved.late_p99.max(tally.late_p99());
}

fn end_offset(server: &Server) -> Result<u64, ExperimentError> {
    block_on(async {
        let found = server.client().await?.list_offsets(LARGE, 0, timestamp::LATEST).await?;
        Ok(found.offset.unsigned_abs())
    })
}
