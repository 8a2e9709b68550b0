//! Reads and writes the objects of the backups under one prefix: each backup's file list, and the
//! parts that hold the bytes of the files.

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

/// The parts that a listing shows.
pub struct ListedParts {
    pub by_key: HashMap<String, Object>,
}

impl ListedParts {
    /// The first part of a backup that a restore could not download.
    pub fn first_unusable(&self, list: &FileList) -> Option<Part> {
        list.parts().find(|part| match self.by_key.get(&part.key) {
            Some(object) => object.is_archived || object.bytes != part.bytes,
            None => true,
        })
    }

    pub fn into_keys(self) -> HashSet<String> {
        self.by_key.into_keys().collect()
    }
}

/// A downloaded part.
pub struct FetchedPart {
    /// Exactly as many bytes as the part should have. Zeros stand in for missing bytes.
    pub bytes: Vec<u8>,
    /// A sentence that describes the damage, if the object differs from the part.
    pub damage: Option<String>,
}

impl Repository {
    /// Opens the repository for a restore.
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
        let objects = self.bucket.list(LISTS)?;
        let mut numbers: Vec<u64> =
            objects.iter().filter_map(|object| list_number(&object.key)).collect();
        numbers.dyn_sort();
        numbers.dedup();
        Ok(numbers)
    }

    /// Like [`Repository::numbers`], but right even if a listing is incomplete or lags. It merges
    /// two listings, and then asks for the following lists by their keys.
    pub fn confirmed_numbers(&self) -> Result<Vec<u64>, BackupError> {
        let mut listed = BTreeSet::new();
        listed.extend(self.numbers()?);
        listed.extend(self.numbers()?);

        let mut numbers: Vec<u64> = listed.into_iter().collect();
        loop {
            let next = numbers.last().map_or(1, |newest| newest + 1);
            if self.read_list(next)?.is_none() {
                return Ok(numbers);
            }
            numbers.push(next);
        }
    }

    /// Returns `None` if the list is damaged or gone.
    pub fn read_list(&self, number: u64) -> Result<Option<FileList>, BackupError> {
        let key = list_key(number);
        let Some(object) = self.bucket.get(&key, LIST_BYTES_MAX)? else { return Ok(None) };
        match FileList::decode(&object) {
            Ok(list) => Ok(Some(list)),
            Err(ListError::Newer) => Err(BackupError::Newer(self.url(&key).into())),
            Err(ListError::Damaged) => Ok(None),
        }
    }

    /// Stores a list, which completes its backup, and reads it back.
    pub fn write_list(&self, number: u64, list: &FileList) -> Result<(), BackupError> {
        let key = list_key(number);
        let object = list.encode()?;
        self.bucket.put(&key, &object)?;
        if self.bucket.get(&key, LIST_BYTES_MAX)? != Some(object) {
            // A damaged newest list would stop every backup and restore.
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
        Ok(ListedParts { by_key: parts })
    }

    /// Downloads a part, and checks its size and its hash.
    pub fn fetch(&self, part: &Part) -> Result<FetchedPart, BackupError> {
        let object = match self.bucket.get(&part.key, part.bytes) {
            Err(error) if error.is_archived() && self.on_archived == OnArchived::CountAsDamage => {
                let damage = format!("{} is archived", self.url(&part.key));
                return Ok(FetchedPart {
                    bytes: vec![0; usize_of(part.bytes)],
                    damage: Some(damage),
                });
            }
            outcome => outcome?,
        };
        let fault = match &object {
            None => Some("is missing".to_owned()),
            Some(bytes) if u64_of(bytes.len()) < part.bytes => {
                Some(format!("has {} of {} bytes", bytes.len(), part.bytes))
            }
            Some(bytes) if list::hash_of(bytes) != part.hash => {
                Some("has another checksum than it was written with".to_owned())
            }
            Some(_) => None,
        };
        let mut bytes = object.unwrap_or_default();
        bytes.resize(usize_of(part.bytes), 0);
        let damage = fault.map(|fault| format!("{} {fault}", self.url(&part.key)));
        Ok(FetchedPart { bytes, damage })
    }
}

pub fn open_bucket(
    location: &Location,
    config: Option<&ServerConfig>,
) -> Result<Bucket, BucketError> {
    match config {
        Some(config) => config.open_bucket(location),
        None => Bucket::open(location),
    }
}

pub fn list_key(number: u64) -> String {
    format!("{LISTS}{number:010}{LIST_SUFFIX}")
}

/// The inverse of [`list_key`]. Returns `None` for any key that that function doesn't make.
fn list_number(key: &str) -> Option<u64> {
    let number = key.strip_prefix(LISTS)?.strip_suffix(LIST_SUFFIX)?.parse().ok()?;
    (list_key(number) == key).then_some(number)
}
