//! The key and the time of a record, from the fields that the user has named.
//!
//! A name that fits exactly wins. Otherwise case and surrounding spaces don't count.

use std::borrow::Cow;

use super::error::{Names, excerpt};
use super::time::Times;
use super::{Cause, Options, json};
use crate::units::Timestamp;

/// What the fields of a record say.
#[derive(Default)]
pub(super) struct KeyAndTimestamp<'a> {
    pub key: Option<Cow<'a, [u8]>>,
    pub timestamp: Option<Timestamp>,
}

/// The fields of a valid JSON value.
pub(super) fn of_json<'a>(
    text: &'a str,
    options: &Options,
    times: &mut Times,
) -> Result<KeyAndTimestamp<'a>, Cause> {
    let mut found = KeyAndTimestamp::default();
    if let Some(field) = &options.key_field {
        found.key = member(text, field)?.map(|key| match key {
            Cow::Borrowed(key) => Cow::Borrowed(key.as_bytes()),
            Cow::Owned(key) => Cow::Owned(key.into_bytes()),
        });
    }
    if let Some(field) = &options.time_field {
        found.timestamp = Some(times.read(&member(text, field)?.unwrap_or_default(), options)?);
    }
    Ok(found)
}

/// Which of a header's names is the field.
pub(super) fn column(names: &[&str], field: &str) -> Result<usize, Cause> {
    for is_same in [is_equal, is_alike] {
        let mut fitting = (0..names.len()).filter(|at| is_same(names[*at], field));
        match (fitting.next(), fitting.next()) {
            (Some(at), None) => return Ok(at),
            (Some(_), Some(_)) => return Err(Cause::AmbiguousField(excerpt(field))),
            (None, _) => {}
        }
    }
    let mut listed = Names::default();
    names.iter().for_each(|name| listed.push(name));
    Err(Cause::NoField { field: excerpt(field), names: listed.text() })
}

fn is_equal(name: &str, field: &str) -> bool {
    name == field
}

pub(super) fn is_alike(name: &str, field: &str) -> bool {
    let [name, field] = [name, field].map(|it| it.trim().chars().flat_map(char::to_lowercase));
    name.eq(field)
}

/// The text of a member; nothing for `null`.
fn member<'a>(object: &'a str, field: &str) -> Result<Option<Cow<'a, str>>, Cause> {
    // As jq and JSONPath write it.
    let bare = field.strip_prefix("$.").or_else(|| field.strip_prefix('.'));
    for is_same in [is_equal, is_alike] {
        for path in std::iter::once(field).chain(bare) {
            let mut search = Search { is_same, found: None, is_ambiguous: false };
            if !search.visit(object, path) {
                return Err(Cause::NoObject(excerpt(field)));
            }
            match search.found {
                _ if search.is_ambiguous => return Err(Cause::AmbiguousField(excerpt(field))),
                Some("null") => return Ok(None),
                Some(value) => return json::unquoted(value).map(Some),
                None => {}
            }
        }
    }
    let mut names = Names::default();
    json::members(object, |name, value| {
        let name = name.trim_matches('"');
        let mut is_leaf = true;
        json::members(value, |inner, _| {
            is_leaf = false;
            names.push(&format!("{}.{}", excerpt(name), inner.trim_matches('"')));
        });
        if is_leaf {
            names.push(name);
        }
    });
    Err(Cause::NoField { field: excerpt(field), names: names.text() })
}

/// The search for a path. A dot in it leads into an object, or is part of a name.
struct Search<'a> {
    is_same: fn(&str, &str) -> bool,
    found: Option<&'a str>,
    /// Whether members with different values fit.
    is_ambiguous: bool,
}

impl<'a> Search<'a> {
    /// Returns whether the value is an object.
    fn visit(&mut self, object: &'a str, path: &str) -> bool {
        json::members(object, |name, value| {
            let Ok(name) = json::unquoted(name) else { return };
            if (self.is_same)(&name, path) {
                self.is_ambiguous |= self.found.replace(value).is_some_and(|it| it != value);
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
