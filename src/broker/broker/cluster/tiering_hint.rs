//! Adds the remedy to a controller's refusal of a tiered topic. The controller decides by its own
//! configuration file, but its message blames "the broker".

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{CreateTopicsResponse, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

const REFUSAL: &str = "Tiered Storage functionality is disabled";
const REMEDY: &str = "Set remote.log.storage.system.enable=true in each controller's file and \
                      restart it; controllers need no plugin. Start each uringlog broker with \
                      --remote s3://BUCKET/PREFIX.";

/// Returns a controller's error message, with the remedy appended if it refuses a tiered topic.
pub fn amend(message: &str) -> String {
    if message.contains(REFUSAL) { format!("{message} {REMEDY}") } else { message.to_owned() }
}

/// Amends a CreateTopics response, which includes its header. Returns `None` if the response is to
/// stay as it is.
pub fn amend_creation(response: &[u8], version: i16) -> Option<BytesMut> {
    let has_refusal = response.windows(REFUSAL.len()).any(|window| window == REFUSAL.as_bytes());
    if !has_refusal {
        return None;
    }

    let mut body = Bytes::copy_from_slice(response);
    ResponseHeader::decode(&mut body, CreateTopicsResponse::header_version(version)).ok()?;
    let header_bytes = response.len() - body.len();
    let mut amended = BytesMut::from(&response[..header_bytes]);
    let mut decoded = CreateTopicsResponse::decode(&mut body, version).ok()?;
    for message in decoded.topics.iter_mut().filter_map(|topic| topic.error_message.as_mut()) {
        *message = amend(message).into();
    }
    decoded.encode(&mut amended, version).ok()?;
    Some(amended)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::create_topics_response::CreatableTopicResult;

    use super::*;

    #[test]
    fn only_that_refusal_gets_the_remedy() {
        for (version, header) in [(4, &[0_u8, 0, 0, 9][..]), (7, &[0, 0, 0, 9, 0][..])] {
            let response = |message: &str| {
                let message = Some(message.to_owned().into());
                let topic = CreatableTopicResult::default().with_error_message(message);
                let mut bytes = BytesMut::from(header);
                let body = CreateTopicsResponse::default().with_topics(vec![topic]);
                body.encode(&mut bytes, version).expect("valid");
                bytes
            };
            let expected = response(&format!("{REFUSAL} {REMEDY}"));
            assert_eq!(amend_creation(&response(REFUSAL), version), Some(expected));
            assert_eq!(amend_creation(&response("Topic exists."), version), None);
        }
    }
}
