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

impl Owner {
    /// Returns `None` if the prefix has no such object.
    ///
    /// # Errors
    /// The store did not answer.
    pub fn read(bucket: &Bucket) -> Result<Option<Result<Owner, Unreadable>>, BucketError> {
        Ok(bucket.get(KEY, BYTES_MAX)?.map(|it| document::decode(&it)))
    }

    /// Stores the object, and reads it back, since another server may have done the same.
    ///
    /// # Errors
    /// One line with the cause and the remedy.
    pub fn write(&self, bucket: &Bucket) -> Result<(), String> {
        let read = bucket.put(KEY, &document::encode(self)).and_then(|()| Owner::read(bucket));
        match read.map_err(|it| it.to_string())? {
            Some(Ok(found)) if found == *self => Ok(()),
            Some(_) | None => Err(format!(
                "{}/{KEY} has changed right after it was written; check that no other server uses \
                 this prefix",
                bucket.location()
            )),
        }
    }
}

/// The keys among the first ones of a prefix that belong to a segment, whoever has uploaded it.
///
/// # Errors
/// The store did not answer.
pub fn segment_keys(bucket: &Bucket) -> Result<Vec<String>, BucketError> {
    let keys = bucket.list_first("", SEARCHED_KEYS_MAX)?.into_iter().map(|it| it.key);
    Ok(keys.filter(|it| it.splitn(3, '/').nth(2).and_then(ObjectName::parse).is_some()).collect())
}
