//! The lists and parts of the backups under one prefix.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::PathBuf;

use super::list::{self, DATA, FileList, LIST_BYTES_MAX, ListError, Part};
use crate::backup::error::BackupError;
use crate::bucket::{Bucket, BucketError, Location, Object};
use crate::config::ServerConfig;
use crate::sorting::DynSort;
use crate::tiered::owner::Owner;
use crate::units::{u64_of, usize_of};

const TOP: &str = "uringlog-backup/";
const LISTS: &str = "uringlog-backup/lists/";
const LIST_SUFFIX: &str = ".json.zst";

pub struct Repository {
    pub bucket: Bucket,
    on_archived: OnArchived,
}

/// The outcome of fetching an archived part.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnArchived {
    /// A restore must not give up records that the store can bring back.
    Fail,
    /// A backup takes the data from its source, as it does for a missing part.
    CountAsDamage,
}

/// The parts that a listing shows, by their keys.
pub struct ListedParts(pub HashMap<String, Object>);

impl ListedParts {
    /// The first part of a backup that a restore could not download.
    pub fn first_unusable(&self, list: &FileList) -> Option<Part> {
        list.parts().find(|part| match self.0.get(&part.key) {
            Some(object) => object.is_archived || object.bytes != part.bytes,
            None => true,
        })
    }

    pub fn into_keys(self) -> HashSet<String> {
        self.0.into_keys().collect()
    }
}

/// A downloaded part.
pub struct Fetched {
    /// As many bytes as the part should have. Missing ones are zeros.
    pub bytes: Vec<u8>,
    /// A sentence on how the object differs from the part, if it does.
    pub damage: Option<String>,
}

impl Repository {
    pub fn open(
        location: &Location,
        config: Option<&ServerConfig>,
    ) -> Result<Repository, BackupError> {
        Ok(Repository { bucket: open_bucket(location, config)?, on_archived: OnArchived::Fail })
    }

    pub fn open_for_backup(
        location: &Location,
        config: Option<&ServerConfig>,
    ) -> Result<Repository, BackupError> {
        let bucket = open_bucket(location, config)?;
        Ok(Repository { bucket, on_archived: OnArchived::CountAsDamage })
    }

    /// The location, for the errors that name a destination.
    pub fn path(&self) -> PathBuf {
        self.bucket.location().to_string().into()
    }

    pub fn url(&self, key: &str) -> String {
        format!("{}/{key}", self.bucket.location())
    }

    /// Whether the prefix has objects, and none of them comes from a backup or a tiering server.
    pub fn is_foreign(&self) -> Result<bool, BackupError> {
        Ok(self.numbers()?.is_empty()
            && self.bucket.first_key()?.is_some()
            && self.bucket.list(TOP)?.is_empty()
            && Owner::read(&self.bucket)?.is_none())
    }

    /// The numbers of the backups, oldest first.
    pub fn numbers(&self) -> Result<Vec<u64>, BackupError> {
        let number = |key: &str| {
            let number = key.strip_prefix(LISTS)?.strip_suffix(LIST_SUFFIX)?.parse().ok();
            number.filter(|it| list_key(*it) == key)
        };
        let objects = self.bucket.list(LISTS)?;
        let mut numbers = Vec::from_iter(objects.iter().filter_map(|it| number(&it.key)));
        numbers.dyn_sort();
        numbers.dedup();
        Ok(numbers)
    }

    /// Like [`Repository::numbers`], but right even if a listing is incomplete or lags.
    pub fn confirmed_numbers(&self) -> Result<Vec<u64>, BackupError> {
        let listings = [self.numbers()?, self.numbers()?];
        let mut numbers = Vec::from_iter(BTreeSet::from_iter(listings.concat()));
        loop {
            let next = numbers.last().map_or(1, |it| it + 1);
            if self.read_list(next)?.is_none() {
                return Ok(numbers);
            }
            numbers.push(next);
        }
    }

    /// `None` if the list is damaged or gone.
    pub fn read_list(&self, number: u64) -> Result<Option<FileList>, BackupError> {
        let key = list_key(number);
        match self.bucket.get(&key, LIST_BYTES_MAX)?.map(|it| FileList::decode(&it)) {
            Some(Ok(list)) => Ok(Some(list)),
            Some(Err(ListError::Newer)) => Err(BackupError::Newer(self.url(&key).into())),
            Some(Err(ListError::Damaged)) | None => Ok(None),
        }
    }

    /// Stores a list, which completes its backup, and reads it back.
    pub fn write_list(&self, number: u64, list: &FileList) -> Result<(), BackupError> {
        let key = list_key(number);
        let object = list.encode()?;
        self.bucket.put(&key, &object)?;
        if self.bucket.get(&key, LIST_BYTES_MAX)? != Some(object) {
            // As the newest list it would stop every backup and restore.
            self.bucket.delete(&key)?;
            return Err(BackupError::NotStored(self.url(&key)));
        }
        Ok(())
    }

    pub fn parts(&self) -> Result<ListedParts, BackupError> {
        let mut parts = HashMap::new();
        self.bucket.list_each(DATA, &mut |object| {
            if list::is_part(&object.key) {
                parts.insert(object.key.clone(), object);
            }
        })?;
        Ok(ListedParts(parts))
    }

    pub fn fetch(&self, part: &Part) -> Result<Fetched, BackupError> {
        let object = match self.bucket.get(&part.key, part.bytes) {
            Err(error) if error.is_archived() && self.on_archived == OnArchived::CountAsDamage => {
                let damage = format!("{} is archived", self.url(&part.key));
                return Ok(Fetched { bytes: vec![0; usize_of(part.bytes)], damage: Some(damage) });
            }
            outcome => outcome?,
        };
        let fault = match &object {
            None => Some("is missing".to_owned()),
            Some(it) if u64_of(it.len()) < part.bytes => {
                Some(format!("has {} of {} bytes", it.len(), part.bytes))
            }
            Some(it) if list::hash_of(it) != part.hash => {
                Some("has another checksum than it was written with".to_owned())
            }
            Some(_) => None,
        };
        let mut bytes = object.unwrap_or_default();
        bytes.resize(usize_of(part.bytes), 0);
        Ok(Fetched { bytes, damage: fault.map(|it| format!("{} {it}", self.url(&part.key))) })
    }
}

pub fn open_bucket(
    location: &Location,
    config: Option<&ServerConfig>,
) -> Result<Bucket, BucketError> {
    config.map_or_else(|| Bucket::open(location), |it| it.open_bucket(location))
}

pub fn list_key(number: u64) -> String {
    format!("{LISTS}{number:010}{LIST_SUFFIX}")
}
