//! `uringlog-owner`: the object that says who may change the tiered objects of a prefix.

use serde::{Deserialize, Serialize};

use super::document::{self, Unreadable};
use crate::bucket::{Bucket, BucketError};
use crate::format::remote::ObjectName;

/// The object's key.
pub const KEY: &str = "uringlog-owner";

const BYTES_MAX: u64 = 64 << 10;
/// So many keys of a prefix without an owner are searched for segments.
const SEARCHED_KEYS_MAX: usize = 20_000;

/// The object's content.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    /// The cluster id of the owner.
    pub cluster_id: String,
    /// The random token of a standalone server; `None` if all brokers of the cluster may write.
    pub token: Option<String>,
}

/// Why the object is not known to have the written content.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WriteError {
    /// The store has refused or not answered.
    #[error(transparent)]
    Store(#[from] BucketError),
    /// The object under the prefix with this URL has another content.
    #[error(
        "{0}/{KEY} has changed right after it was written; check that no other server uses this \
         prefix"
    )]
    Replaced(String),
}

impl Owner {
    /// Returns `None` if the prefix has no such object.
    ///
    /// # Errors
    /// The store did not answer.
    pub fn read(bucket: &Bucket) -> Result<Option<Result<Owner, Unreadable>>, BucketError> {
        let bytes = bucket.get(KEY, BYTES_MAX)?;
        Ok(bytes.map(|bytes| document::decode(&bytes)))
    }

    /// Stores the object, and reads it back, since another server may have done the same.
    ///
    /// # Errors
    /// [`WriteError`].
    pub fn write(&self, bucket: &Bucket) -> Result<(), WriteError> {
        bucket.put(KEY, &document::encode(self))?;
        match Owner::read(bucket)? {
            Some(Ok(found)) if found == *self => Ok(()),
            Some(_) | None => Err(WriteError::Replaced(bucket.location().to_string())),
        }
    }
}

/// Lists the first keys of the prefix, and returns those that belong to a segment, whichever server
/// has uploaded it.
///
/// # Errors
/// The store did not answer.
pub fn segment_keys(bucket: &Bucket) -> Result<Vec<String>, BucketError> {
    let objects = bucket.list_first("", SEARCHED_KEYS_MAX)?;
    let keys = objects.into_iter().map(|object| object.key);
    Ok(keys.filter(|key| is_segment_key(key)).collect())
}

/// A segment's key has the form `TOPIC/PARTITION/NAME`.
fn is_segment_key(key: &str) -> bool {
    let name = key.splitn(3, '/').nth(2);
    name.and_then(ObjectName::parse).is_some()
}
