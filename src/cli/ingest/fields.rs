//! Reads the key and the time of a record from the fields that the user has named.
//!
//! A name that matches exactly wins. Otherwise case and surrounding spaces are ignored.

use std::borrow::Cow;

use super::error::{Names, excerpt};
use super::time::Times;
use super::{Cause, Options, json};
use crate::units::Timestamp;

/// The values of a record's key field and time field.
#[derive(Default)]
pub(super) struct KeyAndTimestamp<'a> {
    pub key: Option<Cow<'a, [u8]>>,
    pub timestamp: Option<Timestamp>,
}

/// Reads the fields of a valid JSON value.
pub(super) fn of_json<'a>(
    text: &'a str,
    options: &Options,
    times: &mut Times,
) -> Result<KeyAndTimestamp<'a>, Cause> {
    let mut fields = KeyAndTimestamp::default();
    if let Some(field) = &options.key_field {
        fields.key = member(text, field)?.map(|key| match key {
            Cow::Borrowed(key) => Cow::Borrowed(key.as_bytes()),
            Cow::Owned(key) => Cow::Owned(key.into_bytes()),
        });
    }
    if let Some(field) = &options.time_field {
        let time = member(text, field)?.unwrap_or_default();
        fields.timestamp = Some(times.read(&time, options)?);
    }
    Ok(fields)
}

/// The index of the field among a header's names.
pub(super) fn column(names: &[&str], field: &str) -> Result<usize, Cause> {
    for is_same in [is_equal, is_alike] {
        let mut matches = (0..names.len()).filter(|&index| is_same(names[index], field));
        let Some(index) = matches.next() else { continue };
        if matches.next().is_some() {
            return Err(Cause::AmbiguousField(excerpt(field)));
        }
        return Ok(index);
    }
    Err(Cause::NoField { field: excerpt(field), names: Names::of(names).text() })
}

fn is_equal(name: &str, field: &str) -> bool {
    name == field
}

/// Whether the two are equal but for case and surrounding spaces.
pub(super) fn is_alike(name: &str, field: &str) -> bool {
    let name = name.trim().chars().flat_map(char::to_lowercase);
    let field = field.trim().chars().flat_map(char::to_lowercase);
    name.eq(field)
}

/// The text of the member that `field` names; `None` if its value is `null`.
fn member<'a>(object: &'a str, field: &str) -> Result<Option<Cow<'a, str>>, Cause> {
    // JSONPath begins a path with `$.`, and jq with `.`.
    let without_root = field.strip_prefix("$.").or_else(|| field.strip_prefix('.'));
    for is_same in [is_equal, is_alike] {
        for path in std::iter::once(field).chain(without_root) {
            let mut search = Search { is_same, value: None, is_ambiguous: false };
            let is_object = search.visit(object, path);
            if !is_object {
                return Err(Cause::NoObject(excerpt(field)));
            }
            if search.is_ambiguous {
                return Err(Cause::AmbiguousField(excerpt(field)));
            }
            match search.value {
                Some("null") => return Ok(None),
                Some(value) => return json::unquoted(value).map(Some),
                None => {}
            }
        }
    }
    Err(Cause::NoField { field: excerpt(field), names: member_paths(object).text() })
}

/// Lists the paths of an object's members for a message, down to the second level.
fn member_paths(object: &str) -> Names {
    let mut paths = Names::default();
    json::members(object, |name, value| {
        let name = name.trim_matches('"');
        let mut is_leaf = true;
        json::members(value, |inner_name, _| {
            is_leaf = false;
            paths.push(&format!("{}.{}", excerpt(name), inner_name.trim_matches('"')));
        });
        if is_leaf {
            paths.push(name);
        }
    });
    paths
}

/// The search for a member by its path. A dot in the path may lead into an object, or be part of a
/// name.
struct Search<'a> {
    is_same: fn(&str, &str) -> bool,
    /// The value of the latest member that matches.
    value: Option<&'a str>,
    /// Whether members with different values match.
    is_ambiguous: bool,
}

impl<'a> Search<'a> {
    /// Searches a JSON value for `path`, and returns whether that value is an object.
    fn visit(&mut self, object: &'a str, path: &str) -> bool {
        json::members(object, |name, value| {
            let Ok(name) = json::unquoted(name) else { return };
            if (self.is_same)(&name, path) {
                self.is_ambiguous |= self.value.is_some_and(|earlier| earlier != value);
                self.value = Some(value);
            } else if value.starts_with('{')
                && let Some((head, tail)) = path.split_at_checked(name.len())
                && let Some(rest) = tail.strip_prefix('.')
                && (self.is_same)(&name, head)
            {
                self.visit(value, rest);
            }
        })
    }
}
