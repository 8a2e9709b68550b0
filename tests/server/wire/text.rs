//! Strings that are not UTF-8, in every request.

use bytes::BytesMut;
use uringlog::format::consumer_protocol::{Assignment, Subscription};
use uringlog::wire::control::{self, Request};
use uringlog::wire::error::WireError;
use uringlog::wire::frame::{self, RequestHeader};
use uringlog::wire::produce::ProduceFrame;
use uringlog::wire::text::{InvalidIds, REPLACED_BYTES_MAX};
use uringlog::wire::versions::api;

use crate::wire::samples::requests;

/// A surrogate, for which Java puts one U+FFFD. Both have three bytes.
const MALFORMED: &[u8] = b"\xed\xa0\x80";
const REPLACEMENT: &[u8] = "\u{fffd}".as_bytes();

fn decode(api_key: i16, version: i16, body: &[u8], ids: InvalidIds) -> Result<Request, WireError> {
    let header = RequestHeader { api_key, version, correlation_id: 1, client_id: None };
    control::decode_counted(&header, BytesMut::from(body), ids).map(|(request, _)| request)
}

/// A string of a classic version.
fn classic(bytes: &[u8]) -> Vec<u8> {
    [&i16::try_from(bytes.len()).expect("short").to_be_bytes()[..], bytes].concat()
}

/// A Metadata request of version 0.
fn metadata(names: &[Vec<u8>]) -> Vec<u8> {
    let mut body = i32::try_from(names.len()).expect("few").to_be_bytes().to_vec();
    body.extend(names.iter().flat_map(|name| classic(name)));
    body
}

#[test]
fn every_string_of_every_sample_is_replaced_or_is_a_name_with_rights() {
    let mut replaced = 0;
    for (sample, _) in requests() {
        let decode_with = |at: usize, bytes: &[u8]| {
            let mut body = sample.body.to_vec();
            body[at..at + bytes.len()].copy_from_slice(bytes);
            decode(sample.api_key, sample.version, &body, InvalidIds::Replace)
        };
        for (at, original) in sample.body.windows(MALFORMED.len()).enumerate() {
            if !original.iter().all(u8::is_ascii_alphabetic) {
                continue;
            }
            let Ok(expected) = decode_with(at, REPLACEMENT) else { continue };
            if !format!("{expected:?}").contains('\u{fffd}') {
                continue;
            }
            let what = format!("API {} version {} at {at}", sample.api_key, sample.version);
            match decode_with(at, MALFORMED) {
                Ok(request) => assert_eq!(request, expected, "{what}"),
                Err(error) => {
                    let has_users = matches!(sample.api_key, 29..=31 | 38 | 41 | 48..=51);
                    assert!(has_users && matches!(error, WireError::Text(_)), "{what}: {error}");
                }
            }
            replaced += 1;
        }
    }
    assert!(500 < replaced, "{replaced}");
}

#[test]
fn names_that_rights_depend_on_are_refused() {
    let one = &[0, 0, 0, 1][..];
    let name = &classic(b"B\xfcro")[..];
    let compact = &b"\x05B\xfcro"[..];
    let quota = |kind: &[u8]| [one, one, &classic(kind), name, &[0; 5]].concat();
    let filter = |kind: &[u8]| [one, &classic(kind), &[0], name, &[0]].concat();
    let configs = |kind: u8| [one, &[kind], name, &[0; 5]].concat();
    let acl = [one, &[2], &classic(b"t"), &[3], name, &classic(b"*"), &[3, 3]].concat();
    let never: &[InvalidIds] = &[];
    let always: &[InvalidIds] = &[InvalidIds::Replace, InvalidIds::Refuse];
    let as_id: &[InvalidIds] = &[InvalidIds::Refuse];
    for (api_key, version, body, refused) in [
        (api::CREATE_ACLS, 1, acl, always),
        (api::DESCRIBE_USER_SCRAM_CREDENTIALS, 0, [&[2], compact, &[0, 0]].concat(), always),
        (api::ALTER_CLIENT_QUOTAS, 0, quota(b"user"), always),
        (api::ALTER_CLIENT_QUOTAS, 0, quota(b"client-id"), never),
        (api::DESCRIBE_CLIENT_QUOTAS, 0, filter(b"user"), always),
        (api::DESCRIBE_CONFIGS, 1, configs(32), as_id),
        (api::DESCRIBE_CONFIGS, 1, configs(2), never),
        (api::FIND_COORDINATOR, 0, name.to_vec(), as_id),
        (api::DELETE_GROUPS, 0, [one, name].concat(), as_id),
        (api::HEARTBEAT, 0, [name, one, &classic(b"m")].concat(), as_id),
        (api::HEARTBEAT, 0, [&classic(b"g"), one, name].concat(), never),
        (api::INIT_PRODUCER_ID, 0, [name, one].concat(), as_id),
        (api::OFFSET_COMMIT, 10, [compact, one, &[1, 0, 1, 0]].concat(), as_id),
        (api::OFFSET_FETCH, 10, [&[2], compact, &[0], one, &[0; 4]].concat(), as_id),
        (api::DELETE_SHARE_GROUP_STATE, 0, [compact, &[1, 0]].concat(), as_id),
    ] {
        for ids in always {
            match decode(api_key, version, &body, *ids) {
                Ok(request) => {
                    assert!(!refused.contains(ids), "API {api_key}, {ids:?}");
                    assert!(format!("{request:?}").contains("B\u{fffd}ro"), "{request:?}");
                }
                Err(WireError::Text(_)) => assert!(refused.contains(ids), "API {api_key}, {ids:?}"),
                Err(error) => panic!("API {api_key}: {error}"),
            }
        }
    }
    let produce = |ids| ProduceFrame::walk([name, &[0; 10]].concat()[..].into(), 3, ids);
    let id = produce(InvalidIds::Replace).expect("replaced").transactional_id;
    assert_eq!(id.as_deref(), Some("B\u{fffd}ro"));
    assert!(matches!(produce(InvalidIds::Refuse), Err(WireError::Text(_))));
}

#[test]
fn a_replaced_string_has_at_most_32767_bytes_wherever_it_stands() {
    for (ascii, fits) in [(1, true), (2, false)] {
        let name = [vec![b'a'; ascii], vec![0xff; 10_922]].concat();
        let topics = metadata(std::slice::from_ref(&name));
        assert_eq!(decode(api::METADATA, 0, &topics, InvalidIds::Refuse).is_ok(), fits);
        let header = [&[0, 18, 0, 0, 0, 0, 0, 1][..], &classic(&name)].concat();
        let client_id = frame::split(header[..].into()).map(|(header, _)| header.client_id);
        assert_eq!(client_id.ok().flatten().map(|id| id.len()), fits.then_some(32_767));
        let embedded = [&[0, 0][..], &topics, &[0; 8]].concat();
        let subscribed = Subscription::decode(&embedded).map(|read| read.topics[0].len());
        assert_eq!(subscribed.ok(), fits.then_some(32_767));
        assert_eq!(Assignment::decode(&embedded).is_ok(), fits);
    }
}

#[test]
fn the_replaced_strings_of_a_request_are_limited_together() {
    let name = [vec![b'a'; 29_997], vec![0xff]].concat();
    let fitting = REPLACED_BYTES_MAX / 30_000;
    for count in [fitting, fitting + 1] {
        let body = metadata(&vec![name.clone(); count]);
        assert_eq!(decode(api::METADATA, 0, &body, InvalidIds::Refuse).is_ok(), count == fitting);
    }
}
