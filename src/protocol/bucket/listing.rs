//! Joins the pages of `ListObjectsV2`. Callers delete by a listing, so any doubt is an error.

use std::collections::{BTreeMap, HashSet};

use percent_encoding::percent_decode_str;
use roxmltree::Node;

use super::error::AttemptError;
use super::xml;

const OBJECTS_MAX: usize = 10_000_000;
/// S3 sends empty pages while it passes over delete markers, but not without end.
const EMPTY_PAGES_MAX: usize = 10_000;

/// The storage classes whose objects must be restored before a read. `GLACIER_IR`, and the class
/// `ARCHIVE` of Google's store, are read at once.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

const REMEDY: &str = "check that the endpoint is an S3 store that supports ListObjectsV2";

/// An entry of a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Object {
    /// The key, relative to the location.
    pub key: String,
    /// The object's size.
    pub bytes: u64,
    /// The time of the upload on the store's clock, in milliseconds since the epoch.
    pub modified_ms: i64,
    /// The ETag, if it has the form of an MD5. With some kinds of encryption the ETag is not the
    /// object's MD5.
    pub md5: Option<[u8; 16]>,
    /// Whether its storage class is an archive, from which the store does not serve it.
    pub is_archived: bool,
}

pub struct Page {
    objects: Vec<Object>,
    next_token: Option<String>,
}

/// The pages so far.
#[derive(Default)]
pub struct Listing {
    objects: BTreeMap<String, Object>,
    tokens: HashSet<String>,
    empty_pages: usize,
    taken: usize,
}

impl Page {
    /// Each key must start with `prefix`, and loses the first `root_bytes` of it.
    pub fn parse(body: &[u8], prefix: &str, root_bytes: usize) -> Result<Page, AttemptError> {
        let Some(document) = xml::parse(body) else {
            return Err(AttemptError::transient(explain("is no complete XML")));
        };
        let root = document.root_element();
        let next_token = next_token(root)?;
        let is_encoded = xml::text(root, "EncodingType") == Some("url");
        let mut objects = Vec::new();
        for entry in root.children().filter(|child| xml::is_named(*child, "Contents")) {
            let Some(object) = read_entry(entry) else {
                return Err(AttemptError::permanent(explain("has an incomplete entry")));
            };
            let Some(key) = decoded(&object.key, is_encoded, prefix) else {
                return Err(AttemptError::permanent(explain("has a key outside the prefix")));
            };
            let is_folder_marker = key.ends_with('/') && object.bytes == 0;
            if !is_folder_marker {
                objects.push(Object { key: key[root_bytes..].to_owned(), ..object });
            }
        }
        Ok(Page { objects, next_token })
    }
}

impl Listing {
    /// Adds a page, and returns the token of the next one.
    pub fn add(&mut self, page: Page) -> Result<Option<String>, AttemptError> {
        let count_before = self.count();
        for object in page.objects {
            self.objects.insert(object.key.clone(), object);
        }
        if self.count() == count_before {
            self.empty_pages += 1;
        }
        if OBJECTS_MAX < self.count() {
            let why = format!("there are more than {OBJECTS_MAX} objects; use another prefix");
            return Err(AttemptError::permanent(why));
        }
        let Some(token) = page.next_token else { return Ok(None) };
        let is_new = self.tokens.insert(token.clone());
        if !is_new || EMPTY_PAGES_MAX < self.empty_pages {
            return Err(AttemptError::permanent(explain("repeats itself and does not end")));
        }
        Ok(Some(token))
    }

    /// Whether this key is among the objects that have not been taken.
    pub fn contains(&self, key: &str) -> bool {
        self.objects.contains_key(key)
    }

    pub fn count(&self) -> usize {
        self.taken + self.objects.len()
    }

    /// Takes the objects that have come since the last call, ordered by their keys.
    pub fn take_objects(&mut self) -> Vec<Object> {
        self.taken = self.count();
        std::mem::take(&mut self.objects).into_values().collect()
    }
}

fn explain(fault: &str) -> String {
    format!("the store's listing {fault}; {REMEDY}")
}

fn next_token(page: Node<'_, '_>) -> Result<Option<String>, AttemptError> {
    let is_truncated = xml::text(page, "IsTruncated").unwrap_or_default();
    if is_truncated.trim().eq_ignore_ascii_case("false") {
        return Ok(None);
    }
    match xml::text(page, "NextContinuationToken") {
        Some(token) => Ok(Some(token.to_owned())),
        None => {
            Err(AttemptError::permanent(explain("has neither an end nor a continuation token")))
        }
    }
}

fn read_entry(entry: Node<'_, '_>) -> Option<Object> {
    let field = |name| xml::text(entry, name).map(str::trim);
    let modified: jiff::Timestamp = field("LastModified")?.parse().ok()?;
    let etag = field("ETag").unwrap_or_default().trim_matches('"');
    let class = field("StorageClass").unwrap_or_default();
    Some(Object {
        key: xml::text(entry, "Key")?.to_owned(),
        bytes: field("Size")?.parse().ok()?,
        modified_ms: modified.as_millisecond(),
        md5: u128::from_str_radix(etag, 16).ok().map(u128::to_be_bytes),
        is_archived: ARCHIVE_CLASSES.contains(&class),
    })
}

/// S3 writes a space as `+`. A store may instead leave a plus sign as it is, or encode keys without
/// saying so; the prefix shows which reading is right.
fn decoded(key: &str, is_encoded: bool, prefix: &str) -> Option<String> {
    if !is_encoded && key.starts_with(prefix) {
        return Some(key.to_owned());
    }
    [&key.replace('+', " "), key].into_iter().find_map(|reading| {
        let key = percent_decode_str(reading).decode_utf8().ok()?;
        key.starts_with(prefix).then(|| key.into_owned())
    })
}
