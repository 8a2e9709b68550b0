//! Decides whether a server may change the objects of its prefix. This guards against accidents,
//! and is no lock.
//!
//! The prefix has an *owner object* with a cluster id and, for a standalone server, a random
//! *token*. A directory owns the prefix if it has that token in its own file. A *renewal* puts a
//! new token first into the file and then into the object. The members of a cluster have no token,
//! and share the prefix by their cluster id.

use std::time::{Duration, Instant};

use super::binding::{Binding, Standing};
use super::{FileError, Root};
use crate::bucket::{Bucket, BucketError};
use crate::internals::shell::shell_word;
use crate::tiered::owner::{self, Owner, WriteError};
use crate::units::TopicId;

/// The interval between renewals. A snapshot of the disk has the directory's inode and birth time,
/// so only a new token keeps such a snapshot from being the owner.
pub(crate) const RENEW_EVERY: Duration = Duration::from_secs(600);

/// The state of a running server's checks and renewals.
#[derive(Default)]
pub(crate) struct Ownership {
    /// The owner object of the unfinished renewal. All attempts write the same token.
    pending: Option<Owner>,
    renewed_at: Option<Instant>,
    last_check: Option<Check>,
}

struct Check {
    at: Instant,
    outcome: Result<(), OwnershipError>,
}

/// A directory, and the prefix that it is to own.
#[derive(Clone, Copy)]
pub(crate) struct Claimant<'a> {
    pub root: Root<'a>,
    pub bucket: &'a Bucket,
    pub cluster_id: &'a str,
    pub is_member: bool,
}

/// Why a directory is not known to own its prefix. The text has the cause and the remedy.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum OwnershipError {
    #[error(transparent)]
    Store(#[from] BucketError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(
        "{url} belongs to another cluster ({found}, not {own}); name another prefix with --remote, \
         or restore a backup of that cluster"
    )]
    OtherCluster { url: String, found: String, own: String },
    #[error(
        "{url} has none of this directory's tiered segments; {remedy}. If they are lost, stop the \
         server and run `uringlog remote repair DIR --accept-loss`"
    )]
    EmptyPrefix { url: String, remedy: String },
    #[error("this server only reads from {url}, because {why}. {remedy}")]
    NeedsClaim { url: String, why: String, remedy: String },
}

/// The state of a prefix to which a directory may write.
struct Admission {
    /// The prefix's owner object, or `None` if the prefix is empty.
    owner: Option<Owner>,
    binding: Binding,
}

impl Ownership {
    /// The outcome of the last check, unless that is older than `age`.
    pub fn recent(&self, age: Duration) -> Option<Result<(), OwnershipError>> {
        let check = self.last_check.as_ref()?;
        (check.at.elapsed() < age).then(|| check.outcome.clone())
    }

    /// Checks with the store that the directory owns the prefix, and remembers the outcome. The
    /// check writes to the store only to take a prefix without an owner.
    pub fn check(&mut self, claimant: Claimant<'_>) -> Result<(), OwnershipError> {
        let outcome = self.confirm(claimant);
        self.last_check = Some(Check { at: Instant::now(), outcome: outcome.clone() });
        outcome
    }

    /// Returns the object to write if a renewal is due. Its token is then durable in the directory.
    pub fn begin_renewal(
        &mut self,
        claimant: Claimant<'_>,
    ) -> Result<Option<Owner>, OwnershipError> {
        if self.renewed_at.is_some_and(|renewed_at| renewed_at.elapsed() < RENEW_EVERY) {
            return Ok(None);
        }
        let admission = claimant.admit()?;
        let next = self.prepare(claimant, &admission)?;
        // The store may have this object already: a cluster has no token to renew, and an earlier
        // attempt may have lost only its response.
        if admission.owner.as_ref() == Some(&next) {
            self.end_renewal(claimant, Ok(()))?;
            return Ok(None);
        }
        Ok(Some(next))
    }

    /// Takes the outcome of writing the object. After a failure the next check asks the store.
    pub fn end_renewal(
        &mut self,
        claimant: Claimant<'_>,
        written: Result<(), WriteError>,
    ) -> Result<(), OwnershipError> {
        if let Err(error) = written {
            self.last_check = None;
            return Err(error.into());
        }
        self.pending = None;
        self.renewed_at = Some(Instant::now());
        Ok(claimant.root.note_owned(claimant.bucket, claimant.cluster_id)?)
    }

    fn confirm(&mut self, claimant: Claimant<'_>) -> Result<(), OwnershipError> {
        let root = claimant.root;
        // The file is written first, so that a copy of the directory is recognised even if it is
        // made before the store has ever responded.
        if matches!(Standing::read(root)?, Standing::Fresh) {
            Binding::update(root, |_| ())?;
        }
        let admission = claimant.admit()?;
        if let Some(owner) = &admission.owner {
            return Ok(root.note_owned(claimant.bucket, &owner.cluster_id)?);
        }
        // The prefix is empty, and the directory takes it.
        let first_owner = self.prepare(claimant, &admission)?;
        let written = first_owner.write(claimant.bucket);
        self.end_renewal(claimant, written)
    }

    /// Chooses the next owner object, and adds its token to the directory's file.
    fn prepare(
        &mut self,
        claimant: Claimant<'_>,
        admission: &Admission,
    ) -> Result<Owner, FileError> {
        let next = self.pending.get_or_insert_with(|| claimant.new_owner());
        if next.token.is_some() && !admission.binding.has_token_of(next) {
            Binding::update(claimant.root, |binding| binding.add(next, admission.owner.as_ref()))?;
        }
        Ok(next.clone())
    }
}

impl Claimant<'_> {
    /// Makes an owner object for the directory. A standalone server's has a new token.
    pub(super) fn new_owner(self) -> Owner {
        let token = if self.is_member { None } else { Some(TopicId::random().to_string()) };
        Owner { cluster_id: self.cluster_id.to_owned(), token }
    }

    /// Fails unless the owner has the directory's cluster id, or the id that the directory last
    /// saw in its prefix.
    pub(super) fn refuse_other_cluster(self, owner: &Owner) -> Result<(), OwnershipError> {
        if owner.cluster_id == self.cluster_id {
            return Ok(());
        }
        if self.root.last_owned().is_some_and(|last| last.cluster_id == owner.cluster_id) {
            return Ok(());
        }
        Err(OwnershipError::OtherCluster {
            url: self.url(),
            found: owner.cluster_id.escape_debug().to_string(),
            own: self.cluster_id.to_owned(),
        })
    }

    /// Fails if the directory has catalogs of tiered segments. The caller has found that the prefix
    /// has no segments.
    pub(super) fn refuse_empty_prefix(self) -> Result<(), OwnershipError> {
        if !self.root.has_catalogs()? {
            return Ok(());
        }
        let url = self.url();
        let remedy = match self.root.last_owned() {
            Some(last) if last.url != url => {
                format!("use --remote {}, or copy all objects from there", last.url)
            }
            Some(_) | None => "check --remote and the store's endpoint".to_owned(),
        };
        Err(OwnershipError::EmptyPrefix { url, remedy })
    }

    /// Fails unless the directory may write to the prefix. A claim writes the file before the
    /// object, so the file is read after the object.
    fn admit(self) -> Result<Admission, OwnershipError> {
        let owner = self.read_owner()?;
        let binding = match Standing::read(self.root)? {
            Standing::Bound(binding) => binding,
            Standing::Fresh => Binding::new(self.root)?,
            Standing::Unbound(reason) => return Err(self.needs_claim(&reason)),
        };
        if let Some(owner) = &owner
            && !binding.has_token_of(owner)
        {
            if owner.token.is_some() {
                let reason = "another directory, or a later state of this one, is the owner";
                return Err(self.needs_claim(reason));
            }
            // An owner without a token is a cluster, and only its members make an equal object.
            if *owner != self.new_owner() {
                return Err(self.needs_claim("the owner is a cluster that this directory has left"));
            }
        }
        Ok(Admission { owner, binding })
    }

    /// Returns an owner of this cluster, or `None` for an empty prefix that the directory may take.
    fn read_owner(self) -> Result<Option<Owner>, OwnershipError> {
        match Owner::read(self.bucket)? {
            Some(Ok(owner)) => {
                self.refuse_other_cluster(&owner)?;
                Ok(Some(owner))
            }
            Some(Err(unreadable)) => Err(self.needs_claim(&format!("{} {unreadable}", owner::KEY))),
            None => {
                let segment_keys = owner::segment_keys(self.bucket)?;
                if !segment_keys.is_empty() {
                    let reason = format!(
                        "the prefix has tiered segments but no {} (if they are Apache Kafka's, \
                         name another prefix with --remote)",
                        owner::KEY
                    );
                    return Err(self.needs_claim(&reason));
                }
                self.refuse_empty_prefix()?;
                Ok(None)
            }
        }
    }

    /// Makes the error that tells the operator to claim the prefix.
    fn needs_claim(self, reason: &str) -> OwnershipError {
        let url = self.url();
        let purpose = if self.is_member {
            "To let it write, stop any other cluster with the same id, and"
        } else {
            "To make it the owner in place of any other server,"
        };
        let remedy = format!(
            "{purpose} run `uringlog remote claim {} --remote {}`",
            shell_word(&self.root.path.to_string_lossy()),
            shell_word(&url)
        );
        OwnershipError::NeedsClaim { url, why: reason.to_owned(), remedy }
    }

    fn url(self) -> String {
        self.bucket.location().to_string()
    }
}
