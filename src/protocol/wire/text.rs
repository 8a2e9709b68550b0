//! Handles strings that are not UTF-8. C clients send their strings unchecked, and Kafka reads each
//! malformed sequence as U+FFFD.
//!
//! The replacement maps different names to the same string, so it is refused for the names that
//! authorization depends on. A decoder uses this module only after strict decoding has failed.

use bytes::Bytes;

use super::error::WireError;
use super::guard::{self, Leaf};
use super::versions::{self, api};
use crate::format::compact::Prefix;
use crate::format::group_records::TEXT_BYTES_MAX;
use crate::format::java_text;

/// The limit on the total size of the strings with replacements in one request. Replacing can
/// triple a string's size.
pub const REPLACED_BYTES_MAX: usize = 8 << 20;

/// The resource type of a group's configs.
const GROUP_RESOURCE: u8 = 32;

/// The treatment of malformed bytes in a group id or a transactional id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InvalidIds {
    /// The bytes are replaced, as in other strings.
    Replace,
    /// The request is refused, because an authorizer decides by these ids.
    Refuse,
}

/// Replaces the malformed bytes in the strings of one message, within the limits.
#[derive(Default, Debug)]
pub(super) struct Replacer {
    replaced_bytes: usize,
}

impl Replacer {
    /// Decodes a string that is not UTF-8.
    #[cold]
    pub(super) fn replace(
        &mut self,
        bytes: &[u8],
        what: &'static str,
    ) -> Result<String, WireError> {
        let too_long = WireError::ReplacedText { what, limit: TEXT_BYTES_MAX };
        // Replacing never shortens a string.
        if TEXT_BYTES_MAX < bytes.len() {
            return Err(too_long);
        }
        let text = java_text::text(bytes).into_owned();
        if TEXT_BYTES_MAX < text.len() {
            return Err(too_long);
        }
        self.replaced_bytes += text.len();
        if REPLACED_BYTES_MAX < self.replaced_bytes {
            let what = "the text of the request";
            return Err(WireError::ReplacedText { what, limit: REPLACED_BYTES_MAX });
        }
        Ok(text)
    }
}

/// Copies a request's body with all its strings in UTF-8, for the strict decoders of
/// `kafka-protocol`. Returns `None` if all strings were already UTF-8.
///
/// # Errors
/// [`WireError::Text`], [`WireError::ReplacedText`], and those of [`guard::check_request`].
pub fn replace_in_request(
    api_key: i16,
    version: i16,
    body: &[u8],
    ids: InvalidIds,
) -> Result<Option<Bytes>, WireError> {
    let is_flexible = versions::check(api_key, version)?.is_flexible(version);
    let prefix = Prefix::of_text(is_flexible);
    let mut replacer = Replacer::default();
    let mut copy = Vec::new();
    // `copy` holds the repaired form of the body up to this position.
    let mut copied_to = 0;
    let mut previous_value: &[u8] = &[];

    guard::visit_request(api_key, version, body, |leaf: Leaf| {
        let value = &body[leaf.value.clone()];
        if leaf.is_text && str::from_utf8(value).is_err() {
            let is_refused = is_of_user_or_acl(api_key, leaf.name, previous_value)
                || (ids == InvalidIds::Refuse && is_id(api_key, leaf.name, previous_value));
            if is_refused {
                return Err(WireError::Text(leaf.name));
            }

            let text = replacer.replace(value, leaf.name)?;
            copy.extend_from_slice(&body[copied_to..leaf.at]);
            prefix.put(&mut copy, Some(text.len()));
            copy.extend_from_slice(text.as_bytes());
            copied_to = leaf.value.end;
        }
        // A quota filter has its match type between the entity's type and its name. The check of
        // the name needs the entity's type as the previous value.
        if leaf.name != "matchType" {
            previous_value = value;
        }
        Ok(())
    })?;

    if copy.is_empty() {
        return Ok(None);
    }
    copy.extend_from_slice(&body[copied_to..]);
    Ok(Some(copy.into()))
}

/// Whether a field of `requests.txt` names a user or is part of an ACL. The type of a quota's
/// entity is in the previous field.
fn is_of_user_or_acl(api_key: i16, field: &str, previous_value: &[u8]) -> bool {
    match field {
        "userName" | "ownerType" | "ownerName" | "principalType" | "principalName" => true,
        "entityName" | "match" => previous_value == b"user",
        _ => matches!(api_key, api::DESCRIBE_ACLS | api::CREATE_ACLS | api::DELETE_ACLS),
    }
}

/// Whether a field of `requests.txt` is a group id or a transactional id. The type of a resource
/// with configs is in the previous field.
fn is_id(api_key: i16, field: &str, previous_value: &[u8]) -> bool {
    match field {
        "group" | "groups" | "groupId" | "transactionalId" | "transactionalIds" => true,
        "resourceName" => previous_value == [GROUP_RESOURCE],
        _ => api_key == api::FIND_COORDINATOR,
    }
}
