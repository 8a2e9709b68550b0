//! Asks a leader of the hub whether it still has a partition's acknowledged records, and whether it
//! has the batch in doubt.
//!
//! A false alarm repeats records, so a loss needs proof: a log or a leader epoch that ends too
//! early, or another record at an acknowledged offset.

use std::rc::Rc;

use tokio::time::Instant;

use super::link::{ANSWER_TIME_MAX, Link};
use super::read_back::{Last, Reader};
use super::reading;
use super::sides::{Channel, Local, Logs, Wanted};
use crate::client::{ClientError, Topic, TopicPartition, timestamp};
use crate::forward::{
    Doubt, Finding, HubBatch, HubLog, Inquiry, Kept, Loss, Place, Presence, Producer, Search,
    Suspicion, Verdict,
};
use crate::units::{ByteCount, TopicId};
use crate::wire::error::ErrorCode;

/// One verification of one partition.
pub(super) struct Verification<L, C: Channel> {
    pub inquiry: Inquiry,
    pub local: L,
    pub at: TopicPartition,
    pub link: Rc<Link<C>>,
    pub hub_at: TopicPartition,
    pub hub_topic_id: TopicId,
    /// The hub's other brokers, and the way to them.
    pub others: Vec<String>,
    pub network: C::Network,
    pub unpacked_bytes_max: ByteCount,
}

pub(super) enum Failure {
    Hub(ClientError),
    /// A read of the hub's records has failed, so long after the first began.
    Reading(ClientError, Instant),
    Local(ClientError),
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure::Hub(error)
    }
}

impl<L: Local, C: Channel> Verification<L, C> {
    pub async fn run(self) -> Result<Finding, Failure> {
        let Some(log) = self.hub_log().await? else {
            return Ok(Finding {
                end: None,
                verdict: Verdict::Intact,
                presence: Presence::Unknown,
            });
        };
        let began = Instant::now();
        let failed = |error| Failure::Reading(error, began);
        let may_read = self.inquiry.may_read;
        let mut reader = Reader::new(&self.link, &self.hub_at, self.unpacked_bytes_max, may_read);

        let receipts = &self.inquiry.receipts;
        let suspicion = receipts.suspicion(log, self.inquiry.contradicted);
        let newest = receipts.newest().filter(|newest| newest.end <= log.end.offset);
        let has_newest = match newest {
            Some(newest) if newest.last.is_some() => {
                let is_due = self.inquiry.is_thorough || suspicion.is_some();
                if is_due { reader.has_last_of(newest).await.map_err(failed)? } else { None }
            }
            Some(_) | None => None,
        };

        let verdict = match (has_newest, suspicion) {
            (Some(false), _) | (None, Some(Suspicion { is_certain: true, .. })) => {
                self.confirm_topic().await?;
                self.confirm_leader(log.end.leader_epoch).await?;
                let cut = suspicion.and_then(|suspicion| suspicion.cut);
                let kept = self.kept(&mut reader, cut, log.end).await.map_err(failed)?;
                Verdict::Lost(self.loss(kept).await.map_err(Failure::Local)?)
            }
            (None, Some(Suspicion { cut, .. })) if !reader.is_allowed => {
                self.confirm_leader(log.end.leader_epoch).await?;
                let cut = cut.or(newest.map(HubBatch::base)).unwrap_or(0);
                Verdict::Unproven(receipts.sent_after(receipts.kept(Some(cut), None).sent))
            }
            (Some(true) | None, _) => Verdict::Intact,
        };
        let presence = match (self.inquiry.doubt, verdict) {
            (Some(doubt), Verdict::Intact | Verdict::Unproven(_)) => {
                presence(&mut reader, doubt, log.end.offset).await.map_err(failed)?
            }
            (None, _) | (_, Verdict::Lost(_)) => Presence::Unknown,
        };
        Ok(Finding { end: Some(log.end), verdict, presence })
    }

    /// Returns `None` for a hub that only takes records, and tells no offsets.
    async fn hub_log(&self) -> Result<Option<HubLog>, ClientError> {
        let logs = self.link.channel.logs();
        let end = self.link.call(ANSWER_TIME_MAX, logs.offset(&self.hub_at, timestamp::LATEST));
        let Some(end) = if_supported(end.await)? else { return Ok(None) };
        if self.inquiry.receipts.is_earlier_epoch(end.leader_epoch) {
            self.confirm_leader(end.leader_epoch).await?;
        }
        let mut log = HubLog { end, epoch_end: None };
        if let Some(epoch) = self.inquiry.receipts.epoch_to_ask(end) {
            let epoch_end = self.link.call(ANSWER_TIME_MAX, logs.epoch_end(&self.hub_at, epoch));
            log.epoch_end = if_supported(epoch_end.await)?.flatten().map(|end| end.offset);
        }
        Ok(Some(log))
    }

    /// Fails unless all brokers agree that the leader's epoch is the latest. A broker that is cut
    /// off from its controllers lacks the records that its successor has taken.
    async fn confirm_leader(&self, epoch: i32) -> Result<(), ClientError> {
        for address in &self.others {
            let link = Link::<C>::open(&self.network, address).await?;
            let partitions =
                self.topic_at(&link).await?.into_iter().flat_map(|topic| topic.partitions);
            let mut partitions = partitions.filter(|found| found.index == self.hub_at.partition);
            if partitions.any(|partition| epoch < partition.leader_epoch) {
                return Err(self.outdated(ErrorCode::FencedLeaderEpoch));
            }
        }
        Ok(())
    }

    /// Fails unless the topic that has answered by its name is the one with the receipts.
    async fn confirm_topic(&self) -> Result<(), ClientError> {
        let topic = self.topic_at(&self.link).await?;
        if topic.is_some_and(|topic| topic.error_code == 0 && topic.id == self.hub_topic_id) {
            return Ok(());
        }
        Err(self.outdated(ErrorCode::UnknownTopicId))
    }

    async fn topic_at(&self, link: &Link<C>) -> Result<Option<Topic>, ClientError> {
        Ok(link.describe(&[Wanted::named(&self.hub_at.topic)], false).await?.cluster.topics.pop())
    }

    fn outdated(&self, code: ErrorCode) -> ClientError {
        let what = format!("the hub's brokers disagree on the topic {}", self.hub_at.topic);
        ClientError::Refused { what, code: code.to_wire(), message: String::new() }
    }

    /// Finds out which of the acknowledged records a hub still has that has lost the newest.
    async fn kept(
        &self,
        reader: &mut Reader<'_, C>,
        cut: Option<i64>,
        end: Place,
    ) -> Result<Kept, ClientError> {
        let receipts = &self.inquiry.receipts;
        if !reader.is_allowed {
            return Ok(receipts.kept(cut, None));
        }
        let newest_end = receipts.newest().map_or(0, |newest| newest.end);
        let offsets = receipts.first_offset()..newest_end.min(end.offset);
        let is_ours = |batch: &HubBatch| receipts.sent_through(batch).is_some();
        let search = match reader.find_last(offsets, is_ours).await? {
            Last::Found(batch) => Search { floor: batch.end, sent: receipts.sent_through(&batch) },
            Last::NoneFrom(floor) => Search { floor, sent: None },
        };
        Ok(receipts.kept(cut, Some(search)))
    }

    /// Finds the lost records in the local log.
    async fn loss(&self, mut kept: Kept) -> Result<Loss, ClientError> {
        let receipts = &self.inquiry.receipts;
        if self.inquiry.contradicted.is_some() {
            // The batch whose answer has shown the loss was stored, but has no receipt.
            kept.possible_repeats = kept.possible_repeats.saturating_add(receipts.passed_since());
        }
        let records = receipts.sent_after(kept.sent);
        let Some(rewind) = receipts.rewind(kept.sent) else {
            return Ok(Loss { kept, records, deleted: 0, resume: None });
        };
        let logs = self.local.logs();
        let log_start = logs.offset(&self.at, timestamp::EARLIEST).await?.offset;
        let offset = reading::rewound(logs, &self.at, rewind, log_start).await?;
        kept.possible_repeats += rewind.passed.min(rewind.end - offset.max(log_start)).max(0);
        let deleted = (log_start - offset).clamp(0, records);
        Ok(Loss { kept, records, deleted, resume: Some(offset.max(log_start)) })
    }
}

async fn presence<C: Channel>(
    reader: &mut Reader<'_, C>,
    doubt: Doubt,
    end: i64,
) -> Result<Presence, ClientError> {
    match doubt.hub_offset {
        Some(offset) if end - offset < i64::from(doubt.records) => Ok(Presence::Absent),
        _ if !reader.is_allowed || doubt.producer == Producer::NONE => Ok(Presence::Unknown),
        Some(offset) => reader.find(doubt.producer, offset..end).await,
        None => {
            let found = reader.find_last(0..end, |batch| batch.producer == doubt.producer).await?;
            Ok(match found {
                Last::Found(batch) => Presence::Found(batch),
                Last::NoneFrom(floor) if floor <= 0 => Presence::Absent,
                Last::NoneFrom(_) => Presence::Unknown,
            })
        }
    }
}

fn if_supported<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(ClientError::Unsupported { .. }) => Ok(None),
        // Before Kafka 2.3, only brokers have the right to ask for the end of a leader epoch.
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => Ok(None),
        result => result.map(Some),
    }
}
