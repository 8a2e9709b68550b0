//! Stores a segment's three objects, and reads and checks them.

use md5::{Digest, Md5};

use super::pack::Packed;
use crate::bucket::{Bucket, BucketError, FileBody, Object};
use crate::format::remote::{
    MANIFEST_BYTES_MAX, Manifest, ObjectKind, ObjectName, RemotePartition, RemoteSegment,
};
use crate::units::u64_of;

/// The size of the ranges in which a server reads an object back.
const CHECK_RANGE_BYTES: u64 = 1 << 20;

/// The objects of one partition.
#[derive(Clone, Copy)]
pub struct Objects<'a> {
    /// Their bucket.
    pub bucket: &'a Bucket,
    /// Their partition.
    pub partition: &'a RemotePartition,
}

/// Why an object cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ObjectError {
    /// The store did not answer, so nothing is known about the object.
    #[error(transparent)]
    Store(#[from] BucketError),
    /// The object at this `s3://` URL is not as it was uploaded.
    #[error("{0} {1}")]
    Damaged(String, Damage),
}

/// How an object differs from the uploaded one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Damage {
    /// The store does not have it.
    #[error("is missing")]
    Missing,
    /// It has fewer bytes.
    #[error("is cut short")]
    Short,
    /// It has other bytes.
    #[error("has changed: its checksum is wrong")]
    Changed,
}

impl ObjectError {
    /// Whether a corrupted response would cause this error too.
    pub fn may_be_transient(&self) -> bool {
        matches!(self, ObjectError::Damaged(_, Damage::Short | Damage::Changed))
    }
}

impl Objects<'_> {
    /// Uploads a segment, its manifest last. `pace` gets the position and size of each piece.
    ///
    /// # Errors
    /// The store did not confirm an object.
    pub fn put(self, packed: &Packed, pace: &dyn Fn(u64, usize)) -> Result<(), BucketError> {
        let segment = &packed.manifest.segment;
        let key = |kind| self.partition.key(segment, kind);
        let body = FileBody { file: &packed.log, bytes: segment.size.0, pace };
        self.bucket.put_file(&key(ObjectKind::Log), body, packed.log_md5)?;
        self.bucket.put(&key(ObjectKind::Indexes), &packed.indexes)?;
        self.bucket.put(&key(ObjectKind::Manifest), &packed.manifest.encode())
    }

    /// Checks that the store has a segment's objects unchanged.
    ///
    /// # Errors
    /// The first fault.
    pub fn check(self, segment: &RemoteSegment) -> Result<(), ObjectError> {
        self.check_listed(segment, &self.bucket.list(&self.partition.stem(segment))?)?;
        let name = ObjectName { base: segment.base, id: segment.id, kind: ObjectKind::Manifest };
        self.manifest(name).map(drop)
    }

    /// Checks that the store serves a segment's `.log` and `.indexes`. A listing also has objects
    /// that are archived, or that the credentials may not read.
    ///
    /// # Errors
    /// The first fault.
    pub fn check_readable(self, segment: &RemoteSegment) -> Result<(), ObjectError> {
        for kind in [ObjectKind::Log, ObjectKind::Indexes] {
            let key = self.partition.key(segment, kind);
            if self.bucket.get_range(&key, 0..1)?.is_none() {
                return Err(self.damaged(&key, Damage::Missing));
            }
        }
        Ok(())
    }

    /// Checks the `.log` and the `.indexes` by their entries in a listing. An object is read back
    /// unless its ETag is its MD5, which does not hold with some kinds of encryption.
    ///
    /// # Errors
    /// The first fault.
    pub fn check_listed(
        self,
        segment: &RemoteSegment,
        listing: &[Object],
    ) -> Result<(), ObjectError> {
        for kind in [ObjectKind::Log, ObjectKind::Indexes] {
            let key = self.partition.key(segment, kind);
            let (size, md5) = expected(segment, kind);
            if let Ok(number) = listing.binary_search_by(|object| object.key.cmp(&key)) {
                let listed = &listing[number];
                let has_md5 = listed.md5.is_some_and(|etag| etag.starts_with(md5));
                if listed.bytes == size && has_md5 {
                    continue;
                }
                if size < listed.bytes {
                    return Err(self.damaged(&key, Damage::Changed));
                }
            }
            twice_if_damaged(|| self.read(segment, kind, CHECK_RANGE_BYTES, &mut |_| {}))?;
        }
        Ok(())
    }

    /// Passes a `.log` or an `.indexes` to `take` in pieces of `range_bytes`.
    ///
    /// # Errors
    /// The first fault. A wrong checksum shows only after the last piece.
    pub fn read(
        self,
        segment: &RemoteSegment,
        kind: ObjectKind,
        range_bytes: u64,
        take: &mut dyn FnMut(&[u8]),
    ) -> Result<(), ObjectError> {
        let key = self.partition.key(segment, kind);
        let (size, expected) = expected(segment, kind);
        let mut md5 = Md5::new();
        let mut at = 0;
        while at < size {
            let end = size.min(at.saturating_add(range_bytes));
            let bytes = self.bucket.get_range(&key, at..end)?;
            let bytes = bytes.ok_or_else(|| self.damaged(&key, Damage::Missing))?;
            if u64_of(bytes.len()) < end - at {
                return Err(self.damaged(&key, Damage::Short));
            }
            md5.update(&bytes);
            take(&bytes);
            at = end;
        }
        match md5.finalize().starts_with(expected) {
            true => Ok(()),
            false => Err(self.damaged(&key, Damage::Changed)),
        }
    }

    /// Downloads the manifest with this name.
    ///
    /// # Errors
    /// It cannot be read, or describes another segment.
    pub fn manifest(self, name: ObjectName) -> Result<Manifest, ObjectError> {
        let key = format!("{}{name}", self.partition.prefix());
        twice_if_damaged(|| self.manifest_at(&key))
    }

    fn manifest_at(self, key: &str) -> Result<Manifest, ObjectError> {
        let Some(bytes) = self.bucket.get(key, MANIFEST_BYTES_MAX)? else {
            return Err(self.damaged(key, Damage::Missing));
        };
        match Manifest::decode(&bytes) {
            Some(found) if found.partition.key(&found.segment, ObjectKind::Manifest) == key => {
                Ok(found)
            }
            Some(_) | None => Err(self.damaged(key, Damage::Changed)),
        }
    }

    /// The error for a damaged object.
    pub fn damaged(self, key: &str, damage: Damage) -> ObjectError {
        ObjectError::Damaged(format!("{}/{key}", self.bucket.location()), damage)
    }
}

/// Repeats `read` once if it finds a short or changed object, because the response may have been
/// corrupted in transit.
pub(super) fn twice_if_damaged<T>(
    read: impl Fn() -> Result<T, ObjectError>,
) -> Result<T, ObjectError> {
    match read() {
        Err(error) if error.may_be_transient() => read(),
        outcome => outcome,
    }
}

/// An object's size, and the start of its MD5.
fn expected(segment: &RemoteSegment, kind: ObjectKind) -> (u64, &[u8]) {
    match kind {
        ObjectKind::Log => (segment.size.0, &segment.id.log),
        ObjectKind::Indexes => (segment.indexes_size(), &segment.id.indexes),
        ObjectKind::Manifest => unreachable!("a manifest is checked by its content"),
    }
}
