//! DescribeClientQuotas (48), versions 0 and 1: quotas whose entities match a filter.
//!
//! An entity consists of parts, such as a user and a client id. Each component of the filter
//! requires a part of one type: with a given name, as the default, or with any name. A strict
//! filter also requires that the entity has no other parts.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_client_quotas_request::{
    ComponentData, DescribeClientQuotasRequest,
};
use kafka_protocol::messages::describe_client_quotas_response::{
    DescribeClientQuotasResponse, EntityData, EntryData, ValueData,
};

use crate::broker::api::text;
use crate::broker::clients::quota::part;
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::settings::Quotas;
use crate::broker::state::BrokerShard;
use crate::format::kraft_users::QuotaEntity;
use crate::wire::error::ErrorCode;

// The match types of a component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    broker.served().await;
    let filter = match parse_filter(&request.components) {
        Ok(filter) => filter,
        Err(refusal) => {
            return DescribeClientQuotasResponse::default()
                .with_error_code(refusal.code.to_wire())
                .with_error_message(Some(text(&refusal.message)))
                .with_entries(None);
        }
    };
    let image = broker.image();
    let quotas = image.settings().quotas().iter();
    let matching = quotas.filter(|(entity, _)| matches(entity, &filter, request.strict));
    let entries = matching.map(|(entity, quotas)| describe(entity, quotas)).collect();
    let response = DescribeClientQuotasResponse::default().with_error_message(Some(text("")));
    response.with_entries(Some(entries))
}

fn describe(entity: &QuotaEntity, quotas: &Quotas) -> EntryData {
    let parts = entity.iter().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(text(kind))
            .with_entity_name(name.as_deref().map(text))
    });
    let values = quotas
        .iter()
        .map(|(key, value)| ValueData::default().with_key(text(key)).with_value(*value));
    EntryData::default().with_entity(parts.collect()).with_values(values.collect())
}

/// The condition on the part of one type.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Match {
    /// The part has this name. `None` stands for the default.
    Name(Option<String>),
    /// The part exists, with any name or as the default.
    Any,
}

/// The conditions of a filter, by entity type.
type Filter = BTreeMap<String, Match>;

fn parse_filter(components: &[ComponentData]) -> Result<Filter, Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidRequest, message);
    let mut filter = Filter::new();
    for component in components {
        let kind = component.entity_type.to_string();
        if kind.is_empty() {
            return Err(invalid("Invalid empty entity type.".to_owned()));
        }
        if filter.contains_key(&kind) {
            return Err(invalid(format!(
                "Entity type {kind} cannot appear more than once in the filter."
            )));
        }
        if ![part::USER, part::CLIENT_ID, part::IP].contains(&kind.as_str()) {
            let message = format!("Unsupported entity type {kind}");
            return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
        }
        let condition = match (component.match_type, &component._match) {
            (EXACT, Some(name)) => Match::Name(Some(name.to_string())),
            (DEFAULT, None) => Match::Name(None),
            (SPECIFIED, None) => Match::Any,
            (EXACT, None) => {
                return Err(invalid(
                    "Request specified MATCH_TYPE_EXACT, but set match string to null.".to_owned(),
                ));
            }
            (DEFAULT | SPECIFIED, Some(_)) => {
                let name = if component.match_type == DEFAULT { "DEFAULT" } else { "SPECIFIED" };
                return Err(invalid(format!(
                    "Request specified MATCH_TYPE_{name}, but also specified a match string."
                )));
            }
            (other, _) => return Err(invalid(format!("Unknown match type {other}"))),
        };
        filter.insert(kind, condition);
    }
    if filter.contains_key(part::IP) && filter.len() > 1 {
        return Err(invalid(
            "Invalid entity filter component combination. IP filter component should not be used \
             with user or clientId filter component."
                .to_owned(),
        ));
    }
    Ok(filter)
}

fn matches(entity: &QuotaEntity, filter: &Filter, is_strict: bool) -> bool {
    if is_strict && entity.len() != filter.len() {
        return false;
    }
    filter.iter().all(|(kind, condition)| match (entity.get(kind), condition) {
        (None, _) => false,
        (Some(_), Match::Any) => true,
        (Some(name), Match::Name(required_name)) => name == required_name,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(kind: &str, match_type: i8, name: Option<&str>) -> ComponentData {
        ComponentData::default()
            .with_entity_type(text(kind))
            .with_match_type(match_type)
            .with_match(name.map(text))
    }

    fn entity(parts: &[(&str, Option<&str>)]) -> QuotaEntity {
        let owned =
            |(kind, name): &(&str, Option<&str>)| ((*kind).to_owned(), name.map(str::to_owned));
        parts.iter().map(owned).collect()
    }

    #[test]
    fn components_want_their_part_and_strict_filters_no_other() {
        let both = entity(&[("user", Some("u")), ("client-id", None)]);
        let check = |components: &[ComponentData], is_strict, expected| {
            let filter = parse_filter(components).expect("a legal filter");
            assert_eq!(matches(&both, &filter, is_strict), expected, "{filter:?}");
        };
        check(&[], false, true);
        check(&[], true, false);
        check(&[component("user", EXACT, Some("u"))], false, true);
        check(&[component("user", EXACT, Some("u"))], true, false);
        check(&[component("user", EXACT, Some("v"))], false, false);
        check(&[component("user", DEFAULT, None)], false, false);
        check(&[component("client-id", DEFAULT, None)], false, true);
        check(&[component("client-id", SPECIFIED, None)], false, true);
        check(&[component("ip", SPECIFIED, None)], false, false);
    }

    #[test]
    fn filters_that_make_no_sense_are_refused() {
        let code = |components: &[ComponentData]| {
            parse_filter(components).map_err(|refusal| refusal.code).err()
        };
        let invalid = Some(ErrorCode::InvalidRequest);
        assert_eq!(code(&[component("", EXACT, Some("u"))]), invalid);
        assert_eq!(code(&[component("zz", EXACT, Some("u"))]), Some(ErrorCode::UnsupportedVersion));
        assert_eq!(code(&[component("user", EXACT, None)]), invalid);
        assert_eq!(code(&[component("user", DEFAULT, Some("u"))]), invalid);
        assert_eq!(code(&[component("user", 7, None)]), invalid);
        let user = component("user", SPECIFIED, None);
        assert_eq!(code(&[user.clone(), user.clone()]), invalid);
        assert_eq!(code(&[user, component("ip", SPECIFIED, None)]), invalid);
    }
}
