//! The bucket of the tiered topics, as the settings name it.

use std::path::Path;
use std::time::Duration;

use super::remote_settings::{DELETE_DELAY, INTERVAL, LOCATION, MEMORY, UPLOAD_RATE};
use super::{ConfigFault, ServerConfig};
use crate::bucket::{Bucket, BucketError, Location};
use crate::tiered::TierOptions;

impl ServerConfig {
    /// The bucket and the prefix of the tiered topics, if the settings name them.
    pub fn remote(&self) -> Option<Location> {
        Location::of(Path::new(self.value(LOCATION)?)).ok()?
    }

    /// A client with the endpoint and the keys that the server would use. It sends nothing.
    ///
    /// # Errors
    /// As [`Bucket::open`].
    pub fn open_bucket(&self, location: &Location) -> Result<Bucket, BucketError> {
        Bucket::open(location)
    }

    /// The intervals and the limits of tiered storage.
    pub fn tier_options(&self) -> TierOptions {
        let number = |name| -> u64 {
            self.value(name).and_then(|it| it.parse().ok()).expect("the setting has a default")
        };
        TierOptions {
            interval: Duration::from_millis(number(INTERVAL)),
            delete_delay: Duration::from_millis(number(DELETE_DELAY)),
            upload_bytes_per_second: Some(number(UPLOAD_RATE))
                .filter(|it| *it != i64::MAX.unsigned_abs()),
            memory_bytes: number(MEMORY),
        }
    }

    /// A refused URL may hold keys, so it is removed from the settings that are shown.
    pub(super) fn check_remote(&mut self) -> Option<ConfigFault> {
        let why = match Location::of(Path::new(self.value(LOCATION)?)) {
            Ok(Some(_)) => return None,
            Ok(None) => "write s3://BUCKET/PREFIX".to_owned(),
            Err(error) => error.to_string(),
        };
        let fault = self.fault(LOCATION, &why);
        self.given.remove(LOCATION);
        Some(fault)
    }
}
