//! The hub's side of the [extension of Metadata](crate::wire::circle) that stops circles.

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::broker::api::caller::Caller;
use crate::broker::authorization::Resource;
use crate::broker::state::circles::Provenance;
use crate::format::acl::Operation;
use crate::format::names::TopicName;
use crate::units::TopicId;
use crate::wire::circle::{self, CIRCLE_TAG};
use crate::wire::error::ErrorCode;

/// Takes the topics whose records would go round out of a request, and returns their responses.
pub(super) fn refuse(
    caller: Caller<'_>,
    requested: &mut Vec<MetadataRequestTopic>,
) -> Vec<MetadataResponseTopic> {
    let mut refusals = Vec::new();
    requested.retain(|topic| {
        let Some((name, path)) = announced(caller, topic) else { return true };
        let refusal = MetadataResponseTopic::default().with_name(topic.name.clone());
        let refused = |through: &[TopicId]| {
            let refusal = refusal.clone().with_error_code(ErrorCode::PolicyViolation.to_wire());
            refusal.with_unknown_tagged_field(CIRCLE_TAG, circle::encode(through))
        };
        // The path ends with the sender's own topic.
        if path.last().is_some_and(|own| caller.broker.image().topic_by_id(*own).is_some()) {
            refusals.push(refused(&[]));
            return false;
        }
        if !is_forwarded(caller, &name) {
            return true;
        }
        refusals.push(match caller.broker.shared.circles.provenance(&path) {
            Provenance::Elsewhere => return true,
            Provenance::Here(through) => refused(&[through]),
            Provenance::Unknown => refusal.with_error_code(ErrorCode::LeaderNotAvailable.to_wire()),
        });
        false
    });
    refusals
}

/// Notes where the records of the requested topics come from, so that the forwarder can tell its
/// own hub.
pub(super) fn note_sources(caller: Caller<'_>, requested: &[MetadataRequestTopic]) {
    for (name, path) in requested.iter().filter_map(|topic| announced(caller, topic)) {
        if is_forwarded(caller, &name)
            && let Some(topic) = caller.broker.image().topic(name.as_str())
        {
            caller.broker.shared.circles.add_sources(topic.id, &path);
        }
    }
}

/// The path that a writer announces for a topic.
fn announced(
    caller: Caller<'_>,
    topic: &MetadataRequestTopic,
) -> Option<(TopicName, Vec<TopicId>)> {
    let field = topic.unknown_tagged_fields.get(&CIRCLE_TAG)?;
    let name = TopicName::new(topic.name.as_ref()?).ok()?;
    let may_write = caller.may(Operation::Write, Resource::Topic(name.as_str()));
    may_write.then(|| (name, circle::decode(field)))
}

fn is_forwarded(caller: Caller<'_>, name: &TopicName) -> bool {
    let forward = caller.broker.shared.config.forward.as_ref();
    forward.is_some_and(|forward| forward.topics.matches(name))
}
