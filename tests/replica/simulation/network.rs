//! What is on its way between the nodes, the leaders and the controller. It is delayed, dropped,
//! repeated and damaged, and links are cut in one direction.

use std::collections::BTreeMap;

use bytes::BytesMut;
use uringlog::format::batch::HEADER_BYTES;
use uringlog::replica::assignment::Directory;
use uringlog::replica::follower::{Ask, Fetch, Key, LeaderResponse, Lookup, RequestId, Row};
use uringlog::replica::leader::Committed;
use uringlog::units::{BrokerId, Offset, Timestamp};

use super::broker::{Broker, Reading};
use super::controller::Proposal;
use super::log::{self, Batch};
use super::sessions::Fetched;
use crate::random::Random;

/// The CRC covers a batch from here on, and is itself checked. No check covers the base offset and
/// the leader epoch before it.
const CHECKED_FROM: usize = 16;

pub type Altered = Vec<(Key, Result<Committed, i16>)>;

/// Requests to the controller and their responses have a serial number.
#[derive(Clone, Debug)]
pub enum Message {
    Fetch(Fetch),
    Lookup(Lookup),
    Alter(u64, Vec<Proposal>),
    Assign(u64, Vec<(Key, Directory)>),
    Fetched(Fetched),
    Listed(RequestId, Result<Offset, i16>),
    /// `None` is an error of the whole request.
    Altered(u64, Option<Altered>),
    Assigned(u64),
}

#[derive(Clone, Debug)]
pub struct Packet {
    pub from: BrokerId,
    pub to: BrokerId,
    /// The broker epoch of the node's incarnation that has asked.
    pub broker_epoch: i64,
    pub message: Message,
}

#[derive(Default)]
pub struct Network {
    /// One message in so many meets each kind of fault; 0 is none.
    pub faults_one_in: u64,
    /// Until when nothing gets from one to another.
    pub cuts: BTreeMap<(BrokerId, BrokerId), Timestamp>,
    /// With the time at which each is due.
    packets: Vec<(Timestamp, Packet)>,
}

impl Network {
    pub fn is_cut(&self, from: BrokerId, to: BrokerId, now: Timestamp) -> bool {
        self.cuts.get(&(from, to)).is_some_and(|until| now < *until)
    }

    pub fn send(&mut self, packet: Packet, now: Timestamp, random: &mut Random) {
        let copies = 1 + u64::from(self.is_faulty(random)) - u64::from(self.is_faulty(random));
        let copies = if self.is_cut(packet.from, packet.to, now) { 0 } else { copies };
        for _ in 0..copies {
            let delay_ms =
                if self.is_faulty(random) { random.of(&[60, 150, 350, 1500]) } else { 0 };
            self.packets.push((Timestamp(now.0 + delay_ms), packet.clone()));
        }
    }

    pub fn receive(&mut self, now: Timestamp, random: &mut Random) -> Option<Packet> {
        let due =
            Vec::from_iter((0..self.packets.len()).filter(|index| self.packets[*index].0 <= now));
        (!due.is_empty()).then(|| self.packets.remove(random.of(&due)).1)
    }

    /// The bytes of a response. A leader sends them from its file, which may have changed since.
    pub fn encode(
        &self,
        fetched: Fetched,
        leader: &dyn Broker,
        random: &mut Random,
    ) -> LeaderResponse<Vec<Row>> {
        let Fetched { request, error, session_id, rows } = fetched;
        let row = |(key, ask, reading): (Key, Ask, Reading)| {
            let Reading { error, high_watermark, log_start, diverging, batches } = reading;
            let (batches, is_torn) = read_again(batches, leader, key, ask);
            let mut records = BytesMut::new();
            batches.iter().for_each(|batch| records.extend_from_slice(batch.encode().as_bytes()));
            if !records.is_empty() && (is_torn || self.is_faulty(random)) {
                let at = CHECKED_FROM + random.size_below(HEADER_BYTES - CHECKED_FROM);
                records[at] ^= 1 << random.below(8);
            }
            if !records.is_empty() && self.is_faulty(random) {
                records.truncate(random.size_below(records.len()));
            }
            Row { key, error, high_watermark, log_start, diverging, records }
        };
        LeaderResponse { request, error, session_id, rows: rows.into_iter().map(row).collect() }
    }

    fn is_faulty(&self, random: &mut Random) -> bool {
        self.faults_one_in != 0 && random.one_in(self.faults_one_in)
    }
}

/// What stands in the place of these batches now, and whether it is torn. Whole batches of a later
/// epoch may stand there (KAFKA-18723). No follower could tell those of an earlier one.
fn read_again(sent: Vec<Batch>, leader: &dyn Broker, key: Key, ask: Ask) -> (Vec<Batch>, bool) {
    let Some(log) = leader.replica(key) else { return (sent, false) };
    let present =
        Vec::from_iter(log::from(log.batches, ask.offset).iter().take(sent.len()).copied());
    let is_told_apart = |batch: &Batch| sent.contains(batch) || ask.leader_epoch < batch.epoch;
    match !present.is_empty() && present.iter().all(is_told_apart) {
        true => (present, false),
        false => (sent, true),
    }
}
