//! A model of one partition's log, on either side.

use std::rc::Rc;

use bytes::BytesMut;

use crate::client::{ClientError, Fetched, last_offset, timestamp};
use crate::format::batch::RecordBatch;
use crate::format::record::{RecordView, RecordsIter};
use crate::format::stored;
use crate::forward::Place;
use crate::units::{ByteCount, LeaderEpoch, Offset};
use crate::wire::error::ErrorCode;

#[derive(Clone)]
pub struct Log {
    pub batches: Vec<Rc<RecordBatch>>,
    pub start: i64,
    pub end: i64,
    /// The first offset of each leader epoch. The last epoch is the current one.
    epochs: Vec<Place>,
}

pub fn refusal(code: ErrorCode) -> ClientError {
    ClientError::Refused { what: "the model".into(), code: code.to_wire(), message: String::new() }
}

/// Decompresses a batch.
pub fn unpacked(bytes: &[u8]) -> RecordBatch {
    let header = stored::header(bytes).expect("it is a batch");
    let (mut header, payload) = stored::unpack(&header, bytes, ByteCount(1 << 20)).expect("valid");
    header.attributes &= !7;
    RecordBatch::decode(crate::format::batch::encode(&header, &payload)).expect("it is valid")
}

pub fn records(batch: &RecordBatch) -> impl Iterator<Item = RecordView<'_>> {
    RecordsIter::new(batch.header(), batch.payload()).map(|record| record.expect("it is valid"))
}

/// The number at the start of a record's value, which no other record has.
pub fn number(record: &RecordView<'_>) -> u32 {
    u32::from_be_bytes(*record.value.and_then(<[u8]>::first_chunk).expect("it has a number"))
}

impl Log {
    pub fn new() -> Log {
        Log {
            batches: Vec::new(),
            start: 0,
            end: 0,
            epochs: vec![Place { offset: 0, leader_epoch: 0 }],
        }
    }

    pub fn epoch(&self) -> i32 {
        self.epochs.last().expect("there is a current epoch").leader_epoch
    }

    pub fn raise_epoch(&mut self) {
        let leader_epoch = self.epoch() + 1;
        self.epochs.retain(|epoch| epoch.offset < self.end);
        self.epochs.push(Place { offset: self.end, leader_epoch });
    }

    /// Returns the batch's base offset.
    pub fn append(&mut self, mut batch: RecordBatch) -> i64 {
        let base = self.end;
        batch.assign(Offset(base.unsigned_abs()), LeaderEpoch(self.epoch()));
        self.end = last_offset(batch.header()) + 1;
        self.batches.push(Rc::new(batch));
        base
    }

    /// Loses so many of the last batches. Other records take their offsets, in a new leader epoch.
    pub fn lose_end(&mut self, batches: usize) {
        let kept = self.batches.len().saturating_sub(batches);
        if let Some(first_lost) = self.batches.get(kept) {
            self.end = first_lost.header().base_offset.max(self.start);
        }
        self.batches.truncate(kept);
        self.raise_epoch();
    }

    /// Deletes the records before `offset`.
    pub fn trim(&mut self, offset: i64) {
        self.start = offset.clamp(self.start, self.end);
        self.batches.retain(|batch| self.start <= last_offset(batch.header()));
    }

    /// The committed records from the log start on.
    pub fn records(&self) -> impl Iterator<Item = RecordView<'_>> {
        let visible = self.batches.iter().filter(|batch| !batch.header().is_control());
        visible.flat_map(move |batch| {
            let base = batch.header().base_offset;
            records(batch).filter(move |record| self.start <= base + i64::from(record.offset_delta))
        })
    }

    pub fn offset(&self, target: i64) -> Place {
        let offset = if target == timestamp::EARLIEST { self.start } else { self.end };
        Place { offset, leader_epoch: self.epoch() }
    }

    pub fn epoch_end(&self, leader_epoch: i32) -> Option<Place> {
        if !(0..=self.epoch()).contains(&leader_epoch) {
            return None;
        }
        let next = self.epochs.iter().find(|epoch| leader_epoch < epoch.leader_epoch);
        Some(Place {
            offset: next.map_or(self.end, |next| next.offset.max(self.start)),
            leader_epoch,
        })
    }

    pub fn read(&self, offset: i64, bytes_max: usize) -> Result<Fetched, ClientError> {
        if !(self.start..=self.end).contains(&offset) {
            return Err(refusal(ErrorCode::OffsetOutOfRange));
        }
        let first = self.batches.partition_point(|batch| last_offset(batch.header()) < offset);
        let mut records = BytesMut::new();
        for batch in self.batches[first..].iter().take(8) {
            if !records.is_empty() && bytes_max < records.len() + batch.as_bytes().len() {
                break;
            }
            records.extend_from_slice(batch.as_bytes());
        }
        Ok(Fetched {
            topic: "events".into(),
            partition: 0,
            error_code: 0,
            high_watermark: self.end,
            last_stable: self.end,
            log_start: self.start,
            aborted: Vec::new(),
            records: records.freeze(),
        })
    }
}
