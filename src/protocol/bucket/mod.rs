//! A blocking client for S3 and the stores that speak its API, configured as the AWS tools are.
//!
//! rusty-s3 signs a request in its URL, so no request's URL may reach a message or a log.
//!
//! This module is not a stable interface.

mod error;

mod location;

mod profile;

pub mod configured;

mod keys_file;

mod environment;

mod endpoint;

mod encryption;

mod xml;

mod retry;

mod transport;

mod refusal;

mod session;

mod web_identity;

mod instance_role;

mod credentials;

mod request;

mod client;

mod listing;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use base64::prelude::{BASE64_STANDARD, Engine};
use md5::{Digest, Md5};

use client::Client;
use configured::Configured;
use environment::Environment;
use error::{AttemptError, Cause};
use listing::{Listing, Page};
use request::Action;
use transport::Payload;

pub use error::BucketError;
pub use listing::Object;
pub use location::Location;
pub use transport::FileBody;

/// The objects under one [`Location`]. Keys are relative to its prefix. Each request is repeated
/// after a transient failure, and threads share the connections.
pub struct Bucket {
    location: Location,
    client: Client,
}

impl Bucket {
    /// Reads the environment and the AWS files, and sends nothing.
    ///
    /// # Errors
    /// A setting is malformed or unsupported, or there are no credentials.
    pub fn open(location: &Location) -> Result<Bucket, BucketError> {
        Bucket::open_with(location, Configured::default())
    }

    /// Like [`Bucket::open`], with a server's settings.
    ///
    /// # Errors
    /// As [`Bucket::open`].
    pub fn open_with(location: &Location, configured: Configured) -> Result<Bucket, BucketError> {
        Bucket::open_in(location, Environment::of_process(configured))
    }

    /// The bucket and the prefix.
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// The endpoint, the addressing style and the region, with the store's corrections so far.
    pub fn endpoint(&self) -> String {
        self.client.endpoint().to_string()
    }

    /// The bucket's unsigned URL, which tells buckets of one name in different stores apart.
    pub fn address(&self) -> String {
        self.client.endpoint().url("").into()
    }

    /// The time in milliseconds since the epoch, on the clock that the store's last response has
    /// shown. It is exact to about a second.
    pub fn store_time_ms(&self) -> i64 {
        self.client.store_seconds() * 1000
    }

    /// Names the variable or the file that the credentials come from.
    pub fn credentials_source(&self) -> &str {
        self.client.credentials_source()
    }

    /// Creates or replaces an object. The store checks the bytes against their MD5.
    ///
    /// # Errors
    /// The store did not confirm the upload. The object may exist all the same.
    pub fn put(&self, key: &str, bytes: &[u8]) -> Result<(), BucketError> {
        self.put_payload(key, Payload::Bytes(bytes), Md5::digest(bytes).into())
    }

    /// Like [`Bucket::put`] for the start of a file, which is not read into memory.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub fn put_file(
        &self,
        key: &str,
        body: FileBody<'_>,
        md5: [u8; 16],
    ) -> Result<(), BucketError> {
        self.put_payload(key, Payload::File(body), md5)
    }

    /// A range of an object, or `None` if the key does not exist. The range must not be empty.
    /// There are fewer bytes if the object ends before the range does.
    ///
    /// # Errors
    /// As [`Bucket::get`].
    pub fn get_range(&self, key: &str, range: Range<u64>) -> Result<Option<Vec<u8>>, BucketError> {
        let action = Action::Range { at: range.start, bytes: range.end - range.start };
        self.send(key, action)
    }

    /// An object's bytes, or `None` if the store says that the key does not exist. A longer object
    /// is cut to `bytes_max + 1` bytes.
    ///
    /// # Errors
    /// The store refused, or no attempt got a complete response.
    pub fn get(&self, key: &str, bytes_max: u64) -> Result<Option<Vec<u8>>, BucketError> {
        self.send(key, Action::Get { bytes_max })
    }

    /// All objects whose keys start with `prefix`, sorted by key and without folder markers.
    ///
    /// # Errors
    /// The listing could not be read to its end.
    pub fn list(&self, prefix: &str) -> Result<Vec<Object>, BucketError> {
        self.list_first(prefix, usize::MAX)
    }

    /// Like [`Bucket::list`], but ends with the page that brings the objects to `count` or more.
    ///
    /// # Errors
    /// The listing could not be read.
    pub fn list_first(&self, prefix: &str, count: usize) -> Result<Vec<Object>, BucketError> {
        let is_enough = &mut |listing: &mut Listing| count <= listing.count();
        match self.list_until(&self.location, prefix, None, is_enough) {
            Ok(mut listing) => Ok(listing.take_objects()),
            Err(failure) => Err(self.error(prefix, &failure)),
        }
    }

    /// Like [`Bucket::list`], but holds only one page at a time. An object may come twice.
    ///
    /// # Errors
    /// The listing could not be read.
    pub fn list_each(&self, prefix: &str, take: &mut dyn FnMut(Object)) -> Result<(), BucketError> {
        let take_page = &mut |listing: &mut Listing| {
            listing.take_objects().into_iter().for_each(&mut *take);
            false
        };
        match self.list_until(&self.location, prefix, None, take_page) {
            Ok(_) => Ok(()),
            Err(failure) => Err(self.error(prefix, &failure)),
        }
    }

    /// Like [`Bucket::list_first`], for the keys that sort after `prefix` followed by `after`. A
    /// store that ignores `start-after` costs more requests, but no more memory.
    ///
    /// # Errors
    /// The listing could not be read.
    pub fn list_after(
        &self,
        prefix: &str,
        after: &str,
        count: usize,
    ) -> Result<Vec<Object>, BucketError> {
        let last_skipped = format!("{prefix}{after}");
        let full_key = format!("{}{last_skipped}", self.location.root());
        let start_after = if after.is_empty() { None } else { Some(full_key.as_str()) };
        let mut found = BTreeMap::new();
        let listing = self.list_until(&self.location, prefix, start_after, &mut |listing| {
            for object in listing.take_objects() {
                if last_skipped < object.key {
                    found.insert(object.key.clone(), object);
                }
            }
            count <= found.len()
        });
        listing.map_err(|why| self.error(prefix, &why))?;
        Ok(found.into_values().collect())
    }

    /// Whether the store confirms that a key does not exist at a location in the same bucket.
    pub fn lacks(&self, location: &Location, key: &str) -> bool {
        if location.bucket() != self.location.bucket() {
            return false;
        }
        matches!(self.send_at(location, key, Action::Get { bytes_max: 0 }), Ok(None))
    }

    /// The key of any object under the location that is no folder marker.
    ///
    /// # Errors
    /// The listing could not be read.
    pub fn first_key(&self) -> Result<Option<String>, BucketError> {
        let objects = self.list_first("", 1)?;
        Ok(objects.into_iter().next().map(|object| object.key))
    }

    /// Deletes an object, if it exists.
    ///
    /// # Errors
    /// The store did not confirm the deletion.
    pub fn delete(&self, key: &str) -> Result<(), BucketError> {
        self.send(key, Action::Delete)?;
        Ok(())
    }

    fn open_in(location: &Location, environment: Environment) -> Result<Bucket, BucketError> {
        match Client::new(location.bucket(), environment) {
            Ok(client) => Ok(Bucket { location: location.clone(), client }),
            Err(error) => Err(BucketError::new(Cause::Other, &format!("{location}: {error}"))),
        }
    }

    fn put_payload(&self, key: &str, body: Payload<'_>, md5: [u8; 16]) -> Result<(), BucketError> {
        let md5 = BASE64_STANDARD.encode(md5);
        self.send(key, Action::Put { body, md5: &md5 })?;
        Ok(())
    }

    fn send(&self, key: &str, action: Action<'_>) -> Result<Option<Vec<u8>>, BucketError> {
        self.send_at(&self.location, key, action).map_err(|failure| self.error(key, &failure))
    }

    /// Sends a request for one object, and returns its body, or `None` for an absent key.
    fn send_at(
        &self,
        location: &Location,
        key: &str,
        action: Action<'_>,
    ) -> Result<Option<Vec<u8>>, AttemptError> {
        // A URL resolves `.` and `..`, so a request for such a key would reach another object.
        if key.is_empty() || key.split('/').any(|part| matches!(part, "." | "..")) {
            let why = "no URL can name this key; remove it with another tool";
            return Err(AttemptError::permanent(why.to_owned()));
        }
        let full_key = format!("{}{key}", location.root());
        let outcome = self.client.send(&full_key, action, &Ok);
        // Some stores deny an absent key to credentials that may list only their own prefix.
        let is_denied = outcome.as_ref().is_err_and(|failure| failure.cause == Cause::Denied);
        if is_denied && action.allows_absence() && self.listing_lacks(location, key) {
            return Ok(None);
        }
        outcome
    }

    /// Whether a complete listing shows that a key does not exist.
    fn listing_lacks(&self, location: &Location, key: &str) -> bool {
        match self.list_until(location, key, None, &mut |_| false) {
            Ok(listing) => !listing.contains(key),
            Err(_) => false,
        }
    }

    fn list_until(
        &self,
        location: &Location,
        prefix: &str,
        after: Option<&str>,
        is_enough: &mut dyn FnMut(&mut Listing) -> bool,
    ) -> Result<Listing, AttemptError> {
        let root = location.root();
        let prefix = format!("{root}{prefix}");
        let parse =
            |body: Option<Vec<u8>>| Page::parse(&body.unwrap_or_default(), &prefix, root.len());
        let mut listing = Listing::default();
        let mut token: Option<String> = None;
        loop {
            let action = Action::List { prefix: &prefix, after, token: token.as_deref() };
            let page = self.client.send("", action, &parse)?;
            token = listing.add(page)?;
            if is_enough(&mut listing) || token.is_none() {
                return Ok(listing);
            }
        }
    }

    fn error(&self, key: &str, failure: &AttemptError) -> BucketError {
        let slash = if key.is_empty() { "" } else { "/" };
        let message = format!("{}{slash}{key}: {}", self.location, failure.why);
        BucketError::new(failure.cause, &message)
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bucket").field("location", &self.location).finish_non_exhaustive()
    }
}
