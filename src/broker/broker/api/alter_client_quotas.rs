//! AlterClientQuotas (49), versions 0 and 1: quotas are set and removed.
//!
//! - Quotas are stored in the metadata log. The byte rates of producers and consumers are enforced.
//!   The other quotas are only stored.
//! - A quota belongs to an *entity*: a user, a client id, both, or an IP address. A null name
//!   stands for the default entity of its type.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntryData, OpData,
};
use kafka_protocol::messages::alter_client_quotas_response::{
    AlterClientQuotasResponse, EntityData, EntryData as EntryResponse,
};

use crate::broker::api::text;
use crate::broker::clients::quota::{CONSUMER_BYTE_RATE, PRODUCER_BYTE_RATE, part};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Image;
use crate::broker::metadata::settings::QUOTAS_MAX;
use crate::broker::state::BrokerShard;
use crate::broker::state::commands::Decide;
use crate::format::kraft::MetadataRecord;
use crate::format::kraft_users::{QuotaEntity, QuotaRecord, QuotaValue};
use crate::wire::error::ErrorCode;

/// Longest name of an entity.
const NAME_BYTES_MAX: usize = 1024;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    broker.served().await;
    let mut entities: BTreeSet<QuotaEntity> = BTreeSet::new();
    let mut changes: Vec<Decide> = Vec::new();
    let mut checks = Vec::with_capacity(request.entries.len());
    for entry in &request.entries {
        let change = match check(entry) {
            Ok(change) => change,
            Err(refusal) => {
                checks.push(Err(refusal));
                continue;
            }
        };
        if entities.insert(change.entity.clone()) {
            changes.push(Box::new(move |image: &Image| decide(image, &change)));
            checks.push(Ok(()));
        } else {
            checks.push(Err(invalid(format!("Ignoring duplicate entity {:?}", change.entity))));
        }
    }

    // The controller returns one outcome for each entry that has passed the checks.
    let mut outcomes = broker.change(changes, request.validate_only).await.into_iter();
    let entries = request.entries.iter().zip(checks).map(|(entry, check)| {
        let outcome = check.and_then(|()| outcomes.next().expect("every change is answered"));
        let parts = entry.entity.iter().map(|part| {
            EntityData::default()
                .with_entity_type(part.entity_type.clone())
                .with_entity_name(part.entity_name.clone())
        });
        let response = EntryResponse::default().with_entity(parts.collect());
        match outcome {
            Ok(()) => response.with_error_message(None),
            Err(refusal) => response
                .with_error_code(refusal.code.to_wire())
                .with_error_message(Some(text(&refusal.message))),
        }
    });
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

/// A change of one entity's quotas.
struct Change {
    entity: QuotaEntity,
    /// The new value of each quota. `None` removes the quota.
    quotas: BTreeMap<String, Option<f64>>,
}

/// The numeric type of a quota.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NumberType {
    Int,
    Long,
    Double,
}

/// Quotas of users and clients (`QuotaConfig#userAndClientQuotaConfigs`).
const CLIENT_QUOTAS: &[(&str, NumberType)] = &[
    (PRODUCER_BYTE_RATE, NumberType::Long),
    (CONSUMER_BYTE_RATE, NumberType::Long),
    ("request_percentage", NumberType::Double),
    ("controller_mutation_rate", NumberType::Double),
];

/// Quotas of addresses.
const IP_QUOTAS: &[(&str, NumberType)] = &[("connection_creation_rate", NumberType::Int)];

fn invalid(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, message)
}

fn check(entry: &EntryData) -> Result<Change, Refusal> {
    let entity = parse_entity(entry)?;
    let has_ip = entity.contains_key(part::IP);
    if has_ip && entity.len() > 1 {
        return Err(invalid(
            "Invalid quota entity combination, IP entity should not be combined with User or \
             ClientId",
        ));
    }
    if let Some(Some(address)) = entity.get(part::IP)
        && address.parse::<std::net::IpAddr>().is_err()
    {
        return Err(invalid(format!("{address} is not a valid IP or resolvable host.")));
    }

    let known_quotas = if has_ip { IP_QUOTAS } else { CLIENT_QUOTAS };
    let mut quotas = BTreeMap::new();
    for operation in &entry.ops {
        let value = new_value(known_quotas, operation)?;
        let previous = quotas.insert(operation.key.to_string(), value);
        if previous.is_some() {
            return Err(invalid(format!("Duplicate quota key {}", operation.key.as_str())));
        }
    }
    Ok(Change { entity, quotas })
}

fn parse_entity(entry: &EntryData) -> Result<QuotaEntity, Refusal> {
    let mut entity = QuotaEntity::new();
    for entity_part in &entry.entity {
        let kind = entity_part.entity_type.to_string();
        let name = entity_part.entity_name.as_ref().map(ToString::to_string);
        if ![part::USER, part::CLIENT_ID, part::IP].contains(&kind.as_str()) {
            return Err(invalid(format!("Unhandled client quota entity type: {kind}")));
        }
        if name.as_ref().is_some_and(String::is_empty) {
            return Err(invalid(format!("Empty {kind} not supported")));
        }
        if name.as_ref().is_some_and(|name| NAME_BYTES_MAX < name.len()) {
            return Err(invalid(format!("{kind}: the name is longer than {NAME_BYTES_MAX} bytes")));
        }
        if entity.insert(kind.clone(), name).is_some() {
            return Err(invalid(format!(
                "Invalid client quota entity, duplicate entity entry {kind}"
            )));
        }
    }
    if entity.is_empty() {
        return Err(invalid("Invalid empty client quota entity"));
    }
    Ok(entity)
}

/// Checks an operation and returns the quota's new value. A removal returns `None`, and is accepted
/// even for an unknown key.
fn new_value(
    known_quotas: &[(&str, NumberType)],
    operation: &OpData,
) -> Result<Option<f64>, Refusal> {
    /// A fraction up to this size counts as a rounding error.
    const FRACTION_MIN: f64 = 1e-6;

    if operation.remove {
        return Ok(None);
    }
    let key = operation.key.as_str();
    let value = operation.value;
    let Some(&(_, number_type)) = known_quotas.iter().find(|(name, _)| *name == key) else {
        return Err(invalid(format!("Invalid configuration key {key}")));
    };
    if value.is_nan() || value <= 0.0 {
        return Err(invalid(format!("Quota {key} must be greater than 0")));
    }

    let (type_name, value_max) = match number_type {
        NumberType::Int => ("an INT", f64::from(i32::MAX)),
        NumberType::Long => ("a LONG", 9_223_372_036_854_775_807.0),
        NumberType::Double => ("a DOUBLE", f64::MAX),
    };
    if value > value_max {
        return Err(invalid(format!("Proposed value for {key} is too large for {type_name}.")));
    }
    if number_type != NumberType::Double && value.fract() > FRACTION_MIN {
        return Err(invalid(format!("{key} cannot be a fractional value.")));
    }
    Ok(Some(value))
}

/// Returns a record for each quota whose value changes.
fn decide(image: &Image, change: &Change) -> Result<Vec<MetadataRecord>, Refusal> {
    let quotas_by_entity = image.settings().quotas();
    let current_quotas = quotas_by_entity.get(&change.entity);
    if current_quotas.is_none() && quotas_by_entity.len() >= QUOTAS_MAX {
        let message = format!("{QUOTAS_MAX} entities have quotas, which is the limit");
        return Err(Refusal::new(ErrorCode::PolicyViolation, message));
    }

    let mut records = Vec::new();
    for (key, &value) in &change.quotas {
        let current_value = current_quotas.and_then(|quotas| quotas.get(key)).copied();
        if current_value != value {
            records.push(MetadataRecord::ClientQuota(QuotaRecord {
                entity: change.entity.clone(),
                key: key.clone(),
                value: value.map(QuotaValue),
            }));
        }
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::alter_client_quotas_request::EntityData as Part;

    fn entry(parts: &[(&str, Option<&str>)], ops: &[(&str, f64)]) -> EntryData {
        let part = |(kind, name): &(&str, Option<&str>)| {
            Part::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
        };
        let op =
            |(key, value): &(&str, f64)| OpData::default().with_key(text(key)).with_value(*value);
        EntryData::default()
            .with_entity(parts.iter().map(part).collect())
            .with_ops(ops.iter().map(op).collect())
    }

    fn refused(parts: &[(&str, Option<&str>)], ops: &[(&str, f64)]) -> String {
        match check(&entry(parts, ops)) {
            Err(Refusal { code: ErrorCode::InvalidRequest, message }) => message,
            Err(other) => panic!("{other}"),
            Ok(_) => panic!("{parts:?} {ops:?} passed"),
        }
    }

    #[test]
    fn refusals_have_kafkas_words() {
        let client = [("client-id", Some("c"))];
        let rate = |value| refused(&client, &[(PRODUCER_BYTE_RATE, value)]);
        assert_eq!(rate(0.0), "Quota producer_byte_rate must be greater than 0");
        assert_eq!(rate(1000.5), "producer_byte_rate cannot be a fractional value.");
        assert_eq!(rate(1e30), "Proposed value for producer_byte_rate is too large for a LONG.");
        assert_eq!(rate(f64::NAN), "Quota producer_byte_rate must be greater than 0");
        assert_eq!(refused(&client, &[("foo", 1.0)]), "Invalid configuration key foo");
        let address = [("ip", Some("1.2.3.4"))];
        assert!(refused(&address, &[(PRODUCER_BYTE_RATE, 1.0)]).contains("Invalid configuration"));
        assert!(refused(&[("ip", Some("no such host"))], &[]).contains("is not a valid IP"));
        assert!(refused(&[("ip", None), ("user", None)], &[]).contains("combination"));
        assert!(refused(&[("zz", None)], &[]).contains("Unhandled client quota entity type: zz"));
        assert!(refused(&[("user", Some(""))], &[]).contains("Empty user"));
        assert!(refused(&[], &[]).contains("empty client quota entity"));
        let twice = [(PRODUCER_BYTE_RATE, 1.0), (PRODUCER_BYTE_RATE, 2.0)];
        assert!(refused(&client, &twice).contains("Duplicate quota key"));
    }

    #[test]
    fn only_what_changes_is_written() {
        let mut image = Image::default();
        let entry = entry(&[("user", None)], &[(CONSUMER_BYTE_RATE, 5.0)]);
        let change = check(&entry).map_err(|refusal| refusal.message).expect("legal");
        let records = decide(&image, &change).expect("legal");
        assert_eq!(records.len(), 1);
        image.apply(&records[0]).expect("it was decided on this image");
        assert_eq!(decide(&image, &change), Ok(Vec::new()));
    }
}
