//! Checks the lengths in a message against its schema before `kafka-protocol` decodes it.
//!
//! That crate allocates each array for as many elements as the message claims, so a Metadata
//! request of five bytes that claims two billion topics would abort the process. The guard first
//! *walks* the message: it steps over every field without decoding it. This proves that every
//! element is present, and that their number is within a limit.
//!
//! The schemas are in `requests.txt` and `answers.txt`. They give only the types, the order and the
//! versions of the fields. They leave out tagged fields, none of which has an array in these
//! messages. They also do not say whether a string or an array may be null, because the decoder
//! checks that.

use std::ops::Range;
use std::sync::LazyLock;

use super::error::WireError;
use super::read::Reader;
use super::versions::api;
use crate::format::schema::{self, Field, Kind, Schemas};
use crate::units::u64_of;

/// The most array elements in one request, over all its arrays. The largest element of
/// `kafka-protocol` takes about 130 bytes, so a request costs at most 13 MB while it is served.
pub const REQUEST_ELEMENTS_MAX: u64 = 100_000;

/// The limit of array elements for requests that list partitions, or topics to be deleted or found.
/// The response to such an element takes a few bytes, or appears only once however often the
/// request repeats the element.
///
/// A shard serves requests with more than [`REQUEST_ELEMENTS_MAX`] elements one at a time. One
/// costs 130 MB at most, or up to 700 MB where the response is a Metadata with as many names.
pub const LIST_ELEMENTS_MAX: u64 = 1_000_000;

/// The most array elements that the client accepts in one response, over all its arrays.
pub const RESPONSE_ELEMENTS_MAX: u64 = 10_000_000;

static REQUESTS: LazyLock<Schemas> =
    LazyLock::new(|| schema::messages(include_str!("requests.txt")));
static RESPONSES: LazyLock<Schemas> =
    LazyLock::new(|| schema::messages(include_str!("answers.txt")));

/// A value that is neither a struct nor an array. It is a field or an element of an array.
pub(super) struct Leaf {
    /// The name in the schema.
    pub name: &'static str,
    pub is_text: bool,
    /// The position in the body at which the field begins, including any length prefix.
    pub at: usize,
    /// The position of the value in the body. The range is empty for a null.
    pub value: Range<usize>,
}

/// The schema of a request; Produce and Fetch have none.
pub fn request_fields(api_key: i16) -> Option<&'static [Field]> {
    REQUESTS.get(&api_key).map(|schema| &schema.fields[..])
}

/// The schema of a response that the client reads; Produce and Fetch have none.
pub fn response_fields(api_key: i16) -> Option<&'static [Field]> {
    RESPONSES.get(&api_key).map(|schema| &schema.fields[..])
}

/// Checks the lengths in a request's body, and returns the number of its array elements.
///
/// # Errors
/// [`WireError`]: a length that doesn't fit, more than [`REQUEST_ELEMENTS_MAX`] elements
/// ([`LIST_ELEMENTS_MAX`] for some APIs), or an API without a schema here.
pub fn check_request(api_key: i16, version: i16, body: &[u8]) -> Result<u64, WireError> {
    visit_request(api_key, version, body, |_| Ok(()))
}

/// Walks a request's body as [`check_request`] does, and calls `visit` for each leaf in order.
pub(super) fn visit_request(
    api_key: i16,
    version: i16,
    body: &[u8],
    visit: impl FnMut(Leaf) -> Result<(), WireError>,
) -> Result<u64, WireError> {
    let fields = request_fields(api_key).ok_or(WireError::Unsupported { api_key, version })?;
    let elements_max = elements_max(api_key);
    let mut walk = Walk::start(api_key, version, elements_max, visit)?;
    walk.run(fields, body)?;
    Ok(elements_max - walk.elements_left)
}

/// The limit of array elements for a request of this API.
///
/// Only APIs whose elements are cheap to respond to get the higher limit. DescribeConfigs does not,
/// because one element yields all configs of a topic. Nor do JoinGroup and SyncGroup: their
/// responses wait for other clients, whose large requests would in turn wait for this one.
fn elements_max(api_key: i16) -> u64 {
    match api_key {
        api::OFFSET_COMMIT
        | api::OFFSET_FETCH
        | api::OFFSET_DELETE
        | api::TXN_OFFSET_COMMIT
        | api::LIST_OFFSETS
        | api::OFFSET_FOR_LEADER_EPOCH
        | api::METADATA
        | api::DELETE_TOPICS => LIST_ELEMENTS_MAX,
        _ => REQUEST_ELEMENTS_MAX,
    }
}

/// Checks the lengths in a response's body, on the client's side.
///
/// # Errors
/// [`WireError`]: a length that doesn't fit, more than [`RESPONSE_ELEMENTS_MAX`] elements, or an
/// API without a schema here.
pub fn check_response(api_key: i16, version: i16, body: &[u8]) -> Result<(), WireError> {
    let fields = response_fields(api_key).ok_or(WireError::Unsupported { api_key, version })?;
    let mut walk = Walk::start(api_key, version, RESPONSE_ELEMENTS_MAX, |_| Ok(()))?;
    walk.run(fields, body)
}

/// The state of one pass over a message's body.
struct Walk<V> {
    version: i16,
    flexible: bool,
    elements_max: u64,
    elements_left: u64,
    body_bytes: usize,
    /// The callback for each [`Leaf`].
    visit: V,
}

impl<V: FnMut(Leaf) -> Result<(), WireError>> Walk<V> {
    fn start(api_key: i16, version: i16, elements_max: u64, visit: V) -> Result<Self, WireError> {
        let flexible = super::versions::check(api_key, version)?.is_flexible(version);
        let elements_left = elements_max;
        Ok(Walk { version, flexible, elements_max, elements_left, body_bytes: 0, visit })
    }

    fn run(&mut self, fields: &[Field], body: &[u8]) -> Result<(), WireError> {
        self.body_bytes = body.len();
        self.walk_struct(&mut Reader::new(body, self.flexible), fields)
    }

    fn walk_struct(
        &mut self,
        reader: &mut Reader<&[u8]>,
        fields: &[Field],
    ) -> Result<(), WireError> {
        let version = self.version;
        for field in fields.iter().filter(|field| field.is_inline(version)) {
            // A nullable struct begins with a marker byte, which is negative for null.
            let has_marker =
                matches!(field.kind, Kind::Struct(_)) && field.nullable.contains(version);
            let is_null = has_marker && reader.i8(field.name)? < 0;
            if !is_null {
                self.walk_value(reader, &field.kind, field.name)?;
            }
        }
        reader.skip_tags("tagged fields")
    }

    fn walk_value(
        &mut self,
        reader: &mut Reader<&[u8]>,
        kind: &Kind,
        name: &'static str,
    ) -> Result<(), WireError> {
        let at = self.body_bytes - reader.left();
        let length = match kind {
            Kind::Struct(fields) => return self.walk_struct(reader, fields),
            Kind::Array(element) => {
                let count = reader.array_length(1, name)?.unwrap_or(0);
                self.count_elements(u64_of(count), name)?;
                for _ in 0..count {
                    self.walk_value(reader, element, name)?;
                }
                return Ok(());
            }
            Kind::String => reader.text_length(name)?.unwrap_or(0),
            Kind::Bytes => reader.bytes_length(name)?.unwrap_or(0),
            fixed => fixed.width().expect("the other types have one"),
        };

        // A flexible request could carry a longer transactional id, but the record in the
        // transaction log has only two bytes for the length.
        if i16::try_from(length).is_err() && name == "transactionalId" {
            let length = i64::try_from(length).expect("no frame is that long");
            return Err(WireError::Length { what: name, length });
        }

        reader.skip(length, name)?;
        let end = self.body_bytes - reader.left();
        let is_text = matches!(kind, Kind::String);
        (self.visit)(Leaf { name, is_text, at, value: end - length..end })
    }

    /// Counts the elements of an array against the limit of the whole message.
    fn count_elements(&mut self, count: u64, what: &'static str) -> Result<(), WireError> {
        let limit = self.elements_max;
        let left = self.elements_left.checked_sub(count);
        self.elements_left = left.ok_or(WireError::TooMany { what, count, limit })?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::usize_of;

    #[test]
    fn five_bytes_that_claim_two_billion_topics_are_refused() {
        let body = [0x7f, 0xff, 0xff, 0xff, 1];
        let refused = check_request(api::METADATA, 4, &body);
        assert!(matches!(refused, Err(WireError::Truncated { what: "topics", .. })));
        check_request(api::METADATA, 4, &[0xff, 0xff, 0xff, 0xff, 1]).expect("null: all topics");
    }

    #[test]
    fn elements_are_counted_over_the_whole_request() {
        let many = usize_of(REQUEST_ELEMENTS_MAX) + 1;
        let mut body = i32::try_from(many).expect("small").to_be_bytes().to_vec();
        body.extend(vec![0; 2 * many]);
        let refused = check_request(api::DESCRIBE_GROUPS, 0, &body);
        assert!(matches!(refused, Err(WireError::TooMany { count: 100_001, .. })));
        assert_eq!(check_request(api::METADATA, 0, &body), Ok(100_001), "found or not");
        body.extend([0; 4]);
        assert_eq!(check_request(api::DELETE_TOPICS, 1, &body), Ok(100_001), "a list");
    }

    #[test]
    fn every_api_but_those_walked_by_hand_has_a_schema() {
        for range in super::super::versions::ADVERTISED {
            let walked = [api::PRODUCE, api::FETCH, api::SHARE_FETCH, api::SHARE_ACKNOWLEDGE]
                .contains(&range.key);
            assert_eq!(request_fields(range.key).is_none(), walked, "{}", range.name);
        }
    }

    #[test]
    fn every_schema_stands_under_the_number_of_its_api() {
        for (key, schema) in REQUESTS.iter().chain(RESPONSES.iter()) {
            assert_eq!(
                super::super::versions::find(*key).map(|range| range.name),
                Some(schema.name)
            );
        }
    }
}
