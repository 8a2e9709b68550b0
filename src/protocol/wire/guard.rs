//! Walks a message by its schema before `kafka-protocol` decodes it.
//!
//! The crate allocates each array for as many elements as the bytes claim: a Metadata request of
//! five bytes that claims two billion topics would abort the process. After a walk every element is
//! known to be there, and their number to be within a limit.
//!
//! The schemas are `requests.txt` and `answers.txt`. They say only what a walk has to know: types,
//! order and versions. They leave out tagged fields, none of which has an array in these messages,
//! and whether a string or an array may be null, which the decoder checks.

use std::ops::Range;
use std::sync::LazyLock;

use super::error::WireError;
use super::read::Reader;
use super::versions::api;
use crate::format::schema::{self, Field, Kind, Schemas};
use crate::units::u64_of;

/// Array elements that one request may have in all. The crate's largest element takes some 130
/// bytes, so that a request costs at most 13 MB for as long as it is served.
pub const REQUEST_ELEMENTS_MAX: u64 = 100_000;

/// The limit of array elements for requests that list partitions, or topics to be deleted or found.
/// Each such element is answered in a few bytes, or once however often it is named.
///
/// A shard serves requests with more than [`REQUEST_ELEMENTS_MAX`] elements one at a time. One
/// costs 130 MB at most, or up to 700 MB where the response is a Metadata with as many names.
pub const LIST_ELEMENTS_MAX: u64 = 1_000_000;

/// Array elements that one response may have in all, on the client's side.
pub const RESPONSE_ELEMENTS_MAX: u64 = 10_000_000;

static REQUESTS: LazyLock<Schemas> =
    LazyLock::new(|| schema::messages(include_str!("requests.txt")));
static RESPONSES: LazyLock<Schemas> =
    LazyLock::new(|| schema::messages(include_str!("answers.txt")));

/// A field that is neither a struct nor an array, or an element of an array of such.
pub(super) struct Leaf {
    /// The name in the schema.
    pub name: &'static str,
    pub is_text: bool,
    /// The position in the body at which the field begins, with its length if it has one.
    pub at: usize,
    /// The positions of the value. Null is empty.
    pub value: Range<usize>,
}

/// The schema of a request; Produce and Fetch have none.
pub fn request_fields(api_key: i16) -> Option<&'static [Field]> {
    REQUESTS.get(&api_key).map(|it| &it.fields[..])
}

/// The schema of a response that the client reads; Produce and Fetch have none.
pub fn response_fields(api_key: i16) -> Option<&'static [Field]> {
    RESPONSES.get(&api_key).map(|it| &it.fields[..])
}

/// Walks a request's body, and says how many array elements it has.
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

/// Only where an element costs no more than itself: one of DescribeConfigs is answered with all
/// configs of a topic. And never where a response waits for other clients (JoinGroup, SyncGroup),
/// whose requests would wait for this one.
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

/// Walks a response's body, on the client's side.
///
/// # Errors
/// [`WireError`]: a length that doesn't fit, more than [`RESPONSE_ELEMENTS_MAX`] elements, or an
/// API without a schema here.
pub fn check_response(api_key: i16, version: i16, body: &[u8]) -> Result<(), WireError> {
    let fields = response_fields(api_key).ok_or(WireError::Unsupported { api_key, version })?;
    Walk::start(api_key, version, RESPONSE_ELEMENTS_MAX, |_| Ok(()))?.run(fields, body)
}

struct Walk<V> {
    version: i16,
    flexible: bool,
    elements_max: u64,
    elements_left: u64,
    body_bytes: usize,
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
        for field in fields.iter().filter(|it| it.is_inline(version)) {
            // A struct that may be null begins with a byte that says whether it is.
            let has_marker =
                matches!(field.kind, Kind::Struct(_)) && field.nullable.contains(version);
            if !has_marker || 0 <= reader.i8(field.name)? {
                self.walk(reader, &field.kind, field.name)?;
            }
        }
        reader.skip_tags("tagged fields")
    }

    fn walk(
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
                self.count(u64_of(count), name)?;
                return (0..count).try_for_each(|_| self.walk(reader, element, name));
            }
            Kind::String => reader.text_length(name)?.unwrap_or(0),
            Kind::Bytes => reader.bytes_length(name)?.unwrap_or(0),
            fixed => fixed.width().expect("the other types have one"),
        };
        // Its record has two bytes for the length, whatever the request's encoding allows.
        if i16::try_from(length).is_err() && name == "transactionalId" {
            let length = i64::try_from(length).expect("no frame is that long");
            return Err(WireError::Length { what: name, length });
        }
        reader.skip(length, name)?;
        let end = self.body_bytes - reader.left();
        let is_text = matches!(kind, Kind::String);
        (self.visit)(Leaf { name, is_text, at, value: end - length..end })
    }

    fn count(&mut self, count: u64, what: &'static str) -> Result<(), WireError> {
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
            assert_eq!(super::super::versions::find(*key).map(|it| it.name), Some(schema.name));
        }
    }
}
