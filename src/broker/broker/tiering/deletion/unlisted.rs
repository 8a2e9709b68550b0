//! Tells the operator of objects that stay before a log start which no server is known to have set.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::bucket::BucketError;
use crate::format::remote::RemotePartition;
use crate::logger;
use crate::tiered::Tier;
use crate::tiered::deletion::{Cursor, Expired};
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::Offset;

#[derive(Default)]
pub(super) struct Unlisted {
    /// The inherited log starts of the last survey.
    pub starts: BTreeMap<RemotePartition, Offset>,
    /// The partitions that were listed in this run of the server.
    checked: BTreeSet<RemotePartition>,
}

impl Unlisted {
    /// Lists each partition once, and warns if it has objects before its log start.
    pub async fn report(&mut self, tier: &Arc<Tier>) -> Result<(), BucketError> {
        for (name, &start) in &self.starts {
            if self.checked.contains(name) {
                continue;
            }
            let partition = name.clone();
            let listing = tier.request(move |tier| {
                has_segment_before(Objects { bucket: &tier.bucket, partition: &partition }, start)
            });
            if listing.await? {
                logger::warn!(
                    "{name}: the bucket has records before the log start {start}, and nothing \
                     shows that they were deleted. Their objects stay until the log start moves. \
                     To serve them again, stop the server and run \
                     `uringlog remote repair DIR --topic={}`",
                    name.topic
                );
            }
            self.checked.insert(name.clone());
        }
        Ok(())
    }
}

fn has_segment_before(objects: Objects<'_>, start: Offset) -> Result<bool, BucketError> {
    let before = Expired { end: start, incomplete_before: start, is_all: false };
    let page = before.list(objects, &Cursor::default(), &[])?;
    let Some(oldest) = page.free.first() else { return Ok(false) };
    match before.selects(objects, oldest.name) {
        Ok(is_before) => Ok(is_before),
        Err(ObjectError::Damaged(..)) => Ok(true),
        Err(ObjectError::Store(error)) => Err(error),
    }
}
