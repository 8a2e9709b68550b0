//! What a client can learn of a server. Like a real one it tries again after an error, checks
//! checksums and offsets, and leaves out aborted records by what each response says.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    DescribeConfigsRequest, DescribeTransactionsRequest, FindCoordinatorRequest, GroupId,
    MetadataRequest, OffsetFetchRequest, TopicName,
};
use uringlog::RecordsIter;
use uringlog::format::batch::{BatchHeader, HEADER_BYTES, check_crc};
use uringlog::units::usize_of;

use super::CheckResult;
use super::model::{CONSUMED, Isolation, Record};
use super::sweep::variable;
use crate::api::transactions::client::named;
use crate::support::batch::RECORDS_AT;
use crate::support::client::{Client, FETCH, fetch_request, text};
use crate::support::wait::PATIENCE;

/// The type of a topic among resources.
pub const OF_TOPIC: i8 = 2;
pub const EARLIEST: i64 = -2;
pub const LATEST: i64 = -1;
pub const OFFSET_OUT_OF_RANGE: i16 = 1;

const TRANSACTIONAL_ID_NOT_FOUND: i16 = 105;
/// The source of a config that was set for the topic.
const FROM_TOPIC: i8 = 1;
const ABORT_KEY: &[u8] = &[0; 4];

/// One response to a fetch.
pub struct Page {
    pub records: Vec<Record>,
    /// Where the consumer goes on. At the end it stays where it was.
    pub next: i64,
}

/// Tries until it works, less and less often, so that a case that hangs takes no CPU from others.
pub fn patiently<T>(mut attempt: impl FnMut() -> CheckResult<T>) -> CheckResult<T> {
    let patience = variable("FLIPS_PATIENCE").map_or(PATIENCE, Duration::from_secs);
    let began = Instant::now();
    let mut pause = Duration::from_millis(10);
    loop {
        match attempt() {
            Err(_) if began.elapsed() < patience => std::thread::sleep(pause),
            outcome => return outcome.map_err(|error| format!("without end: {error}")),
        }
        pause += pause / 2;
    }
}

/// Names and ids.
pub fn topics(client: &mut Client) -> BTreeMap<String, [u8; 16]> {
    let topics = client.call(&MetadataRequest::default().with_topics(None), 12).topics.into_iter();
    topics
        .map(|topic| (topic.name.expect("a name").to_string(), topic.topic_id.into_bytes()))
        .collect()
}

/// Those that were set for the topic.
pub fn configs(client: &mut Client, topic: &str) -> BTreeMap<String, String> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(OF_TOPIC)
        .with_resource_name(text(topic))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let configs = client.call(&request, 4).results.remove(0).configs.into_iter();
    let own = configs.filter(|config| config.config_source == FROM_TOPIC);
    own.map(|config| (config.name.to_string(), config.value.unwrap_or_default().to_string()))
        .collect()
}

pub fn offset_at(client: &mut Client, topic: &str, time: i64) -> CheckResult<i64> {
    patiently(|| match client.list_offset(topic, 0, time) {
        (0, offset) => Ok(offset),
        (code, _) => Err(format!("{topic}: ListOffsets for {time} gets error {code}")),
    })
}

pub fn append(client: &mut Client, topic: &str, batch: &[u8]) -> CheckResult<i64> {
    patiently(|| match client.produce(topic, 0, batch.to_vec()) {
        response if response.error_code == 0 => Ok(response.base_offset),
        response => Err(format!("{topic}: Produce gets error {}", response.error_code)),
    })
}

/// -1 if the group has none.
pub fn committed_offset(client: &mut Client, group: &str) -> CheckResult<i64> {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(TopicName(text(CONSUMED)))
        .with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_require_stable(true)
        .with_topics(Some(vec![topic]));
    patiently(|| {
        find_coordinator(client, 0, group);
        let response = client.call(&request, 7);
        let partition = response.topics.first().and_then(|topic| topic.partitions.first());
        match (
            response.error_code,
            partition.map(|partition| (partition.error_code, partition.committed_offset)),
        ) {
            (0, Some((0, offset))) => Ok(offset),
            errors => Err(format!("{group}: OffsetFetch gets {errors:?}")),
        }
    })
}

pub fn producer_id(client: &mut Client, name: &str) -> CheckResult<Option<i64>> {
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![named(name)]);
    patiently(|| {
        find_coordinator(client, 1, name);
        let state = client.call(&request, 0).transaction_states.remove(0);
        match state.error_code {
            0 => Ok(Some(state.producer_id.0)),
            TRANSACTIONAL_ID_NOT_FOUND => Ok(None),
            code => Err(format!("transactional id {name}: error {code}")),
        }
    })
}

/// There is one shard, but the request makes the internal topic if that is missing.
fn find_coordinator(client: &mut Client, kind: i8, key: &str) {
    let request = FindCoordinatorRequest::default().with_key_type(kind);
    client.call(&request.with_coordinator_keys(vec![text(key)]), 4);
}

pub fn fetch(
    client: &mut Client,
    topic: &str,
    from: i64,
    isolation: Isolation,
) -> CheckResult<Page> {
    let is_committed = isolation == Isolation::Committed;
    let request = fetch_request(topic, 0, from, 1 << 20).with_isolation_level(is_committed.into());
    let page = patiently(|| {
        let response = client.call(&request, FETCH).responses.remove(0).partitions.remove(0);
        let end = if is_committed { response.last_stable_offset } else { response.high_watermark };
        match (response.error_code, decode(&response, from)) {
            (0, Ok(page)) if page.next == from && from < end => Err("no progress".to_owned()),
            (0, page) => Ok(page),
            (OFFSET_OUT_OF_RANGE, _) => Ok(Err("out of range".to_owned())),
            (code, _) => Err(format!("error {code}")),
        }
    });
    page.flatten().map_err(|error| format!("{topic}: a fetch from {from}, {isolation:?}: {error}"))
}

fn decode(response: &PartitionData, from: i64) -> CheckResult<Page> {
    let mut announced: Vec<_> = response.aborted_transactions.iter().flatten().collect();
    let mut bytes = response.records.as_deref().unwrap_or_default();
    let mut records = Vec::new();
    let mut next = 0;
    let mut aborting = BTreeSet::new();
    while HEADER_BYTES <= bytes.len() {
        let header =
            BatchHeader::decode(bytes).map_err(|error| format!("after {next}: {error}"))?;
        let Some((batch, rest)) = bytes.split_at_checked(usize_of(header.size.0)) else { break };
        let base = header.base_offset;
        let producer = header.producer_id.0;
        check_crc(&header, batch).map_err(|error| format!("the batch at {base}: {error}"))?;
        let end = base.saturating_add(i64::from(header.last_offset_delta) + 1);
        if base < next || response.high_watermark < end {
            return Err(format!("a batch at {base} follows one that ends at {next}"));
        }
        bytes = rest;
        next = end;
        let begun = announced.extract_if(.., |transaction| transaction.first_offset < end);
        aborting.extend(begun.map(|transaction| transaction.producer_id.0));
        let is_aborted = header.is_transactional() && aborting.contains(&producer);
        for record in RecordsIter::new(&header, &batch[RECORDS_AT..]) {
            let record = record.map_err(|error| format!("the batch at {base}: {error}"))?;
            let offset = base + i64::from(record.offset_delta);
            let words = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            if header.is_control() && record.key == Some(ABORT_KEY) {
                aborting.remove(&producer);
            } else if !header.is_control() && !is_aborted && from <= offset {
                let key = words(record.key.unwrap_or_default());
                let value = record.value.map(words);
                records.push(Record { offset, time: record.timestamp.0, key, value });
            }
        }
    }
    Ok(Page { records, next: next.max(from) })
}
