//! Joins the pages of `ListObjectsV2`. Callers delete by a listing, so any doubt is an error.

use std::collections::{BTreeMap, HashSet};

use percent_encoding::percent_decode_str;
use roxmltree::Node;

use super::retry::Failure;
use super::xml;

const OBJECTS_MAX: usize = 10_000_000;
/// S3 sends empty pages while it passes over delete markers, but not without end.
const EMPTY_PAGES_MAX: usize = 10_000;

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
    /// The ETag, if it has the form of an MD5. With some kinds of encryption it is none.
    pub md5: Option<[u8; 16]>,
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
    pub fn parse(body: &[u8], prefix: &str, root_bytes: usize) -> Result<Page, Failure> {
        let why = |fault: &str| format!("the store's listing {fault}; {REMEDY}");
        let refuse = |fault| Failure::permanent(why(fault));
        let document = xml::parse(body);
        let document = document.ok_or_else(|| Failure::transient(why("is no complete XML")))?;
        let root = document.root_element();
        let is_truncated = xml::text(root, "IsTruncated").map(|it| it.trim().to_ascii_lowercase());
        let next_token = match (is_truncated.as_deref(), xml::text(root, "NextContinuationToken")) {
            (Some("false"), _) => None,
            (_, Some(token)) => Some(token.to_owned()),
            (_, None) => return Err(refuse("has neither an end nor a continuation token")),
        };
        let is_encoded = xml::text(root, "EncodingType") == Some("url");
        let mut objects = Vec::new();
        for entry in root.children().filter(|it| xml::is_named(*it, "Contents")) {
            let object = read_entry(entry).ok_or_else(|| refuse("has an incomplete entry"))?;
            let key = decoded(&object.key, is_encoded, prefix);
            let key = key.ok_or_else(|| refuse("has a key outside the prefix"))?;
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
    pub fn add(&mut self, page: Page) -> Result<Option<String>, String> {
        let before = self.count();
        self.objects.extend(page.objects.into_iter().map(|it| (it.key.clone(), it)));
        self.empty_pages += usize::from(self.count() == before);
        if OBJECTS_MAX < self.count() {
            return Err(format!("there are more than {OBJECTS_MAX} objects; use another prefix"));
        }
        let Some(token) = page.next_token else { return Ok(None) };
        if !self.tokens.insert(token.clone()) || EMPTY_PAGES_MAX < self.empty_pages {
            return Err(format!("the store's listing repeats itself and does not end; {REMEDY}"));
        }
        Ok(Some(token))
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

fn read_entry(entry: Node<'_, '_>) -> Option<Object> {
    let modified: jiff::Timestamp = xml::text(entry, "LastModified")?.trim().parse().ok()?;
    let etag = xml::text(entry, "ETag").unwrap_or_default().trim().trim_matches('"');
    Some(Object {
        key: xml::text(entry, "Key")?.to_owned(),
        bytes: xml::text(entry, "Size")?.trim().parse().ok()?,
        modified_ms: modified.as_millisecond(),
        md5: u128::from_str_radix(etag, 16).ok().map(u128::to_be_bytes),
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
