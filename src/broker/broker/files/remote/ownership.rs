//! Decides whether a server may change the objects of its prefix. This guards against accidents,
//! and is no lock.

use std::time::{Duration, Instant};

use super::Root;
use super::binding::{Binding, Standing};
use crate::bucket::Bucket;
use crate::coordinator::group::beyond_end::shell_word;
use crate::tiered::owner::{self, Owner};
use crate::units::TopicId;

/// A snapshot of the disk has the same inode and birth time, and only a new token outdates it.
const RENEW_EVERY: Duration = Duration::from_secs(600);

/// A running server's checks.
#[derive(Default)]
pub(crate) struct Ownership {
    /// The object of the current renewal, which keeps its token until it has succeeded.
    own: Option<Owner>,
    renewed: Option<Instant>,
    last: Option<(Instant, Result<(), String>)>,
}

/// A directory, and the prefix that it is to own.
#[derive(Clone, Copy)]
pub(crate) struct Claimant<'a> {
    pub root: Root<'a>,
    pub bucket: &'a Bucket,
    pub cluster_id: &'a str,
    pub is_member: bool,
}

impl Ownership {
    /// The outcome of the last check, unless that is older than `age`.
    pub fn recent(&self, age: Duration) -> Option<Result<(), String>> {
        self.last.as_ref().filter(|it| it.0.elapsed() < age).map(|it| it.1.clone())
    }

    /// Asks the store, takes a prefix without an owner, and renews the token if that is due.
    pub fn check(&mut self, claimant: Claimant<'_>) -> Result<(), String> {
        let outcome = self.confirm(claimant);
        self.last = Some((Instant::now(), outcome.clone()));
        outcome
    }

    fn confirm(&mut self, claimant: Claimant<'_>) -> Result<(), String> {
        let Claimant { root, bucket, cluster_id, .. } = claimant;
        // A copy has to be recognised even if it is made before the store has ever answered.
        if matches!(Standing::read(root)?, Standing::Fresh) {
            Binding::new(root)?.write(root)?;
        }
        let found = Owner::read(bucket).map_err(|it| it.to_string())?.transpose();
        let found = found.map_err(|why| claimant.refusal(&format!("{} {why}", owner::KEY)))?;
        let mut binding = claimant.admit(found.as_ref())?;
        if self.renewed.take_if(|it| RENEW_EVERY <= it.elapsed()).is_some() {
            self.own = None;
        }
        let own = &*self.own.get_or_insert_with(|| claimant.new_owner());
        let is_done = self.renewed.is_some() && found.is_some() && !claimant.is_member;
        if !is_done && found.as_ref() != Some(own) {
            if own.token.is_some() && !binding.has_token_of(own) {
                binding.add(own, found.as_ref());
                match binding.write(root) {
                    // The renewal waits for the space that uploads free.
                    Err(_) if found.is_some() => return Ok(()),
                    written => written?,
                }
            }
            own.write(bucket)?;
        }
        self.renewed.get_or_insert_with(Instant::now);
        root.note_owned(bucket, cluster_id)
    }
}

impl Claimant<'_> {
    pub(super) fn new_owner(self) -> Owner {
        let token = (!self.is_member).then(|| TopicId::random().to_string());
        Owner { cluster_id: self.cluster_id.to_owned(), token }
    }

    pub(super) fn refuse_other_cluster(self, found: &Owner) -> Result<(), String> {
        let was_own = || self.root.last_owned().is_some_and(|it| it.cluster_id == found.cluster_id);
        if found.cluster_id == self.cluster_id || was_own() {
            return Ok(());
        }
        Err(format!(
            "{} belongs to another cluster ({}, not {}); name another prefix with --remote, or \
             restore a backup of that cluster",
            self.bucket.location(),
            found.cluster_id.escape_debug(),
            self.cluster_id
        ))
    }

    /// Fails if the prefix has no segment, although the directory lists some.
    pub(super) fn refuse_empty_prefix(self) -> Result<(), String> {
        if !self.root.has_catalogs()? {
            return Ok(());
        }
        let url = self.bucket.location().to_string();
        let last = self.root.last_owned().map(|it| it.url).filter(|it| *it != url);
        Err(format!(
            "{url} has none of this directory's tiered segments; {}. If they are lost, stop the \
             server and run `uringlog remote repair --accept-loss` on its directory",
            last.map_or("check --remote and the store's endpoint".to_owned(), |it| {
                format!("use --remote {it}, or copy all objects from there")
            })
        ))
    }

    /// Returns the directory's binding if it may write to a prefix with this owner. A claim writes
    /// the file before the object, so the file is read after the object.
    fn admit(self, found: Option<&Owner>) -> Result<Binding, String> {
        match found {
            Some(found) => self.refuse_other_cluster(found)?,
            None if owner::segment_keys(self.bucket).map_err(|it| it.to_string())?.is_empty() => {
                self.refuse_empty_prefix()?;
            }
            None => {
                return Err(self.refusal(&format!(
                    "the prefix has tiered segments but no {} (if they are Apache Kafka's, name \
                     another prefix with --remote)",
                    owner::KEY
                )));
            }
        }
        let binding = match Standing::read(self.root)? {
            Standing::Bound(binding) => binding,
            Standing::Fresh => Binding::new(self.root)?,
            Standing::Unbound(why) => return Err(self.refusal(&why)),
        };
        match found.filter(|it| !binding.has_token_of(it)) {
            Some(Owner { token: Some(_), .. }) => {
                Err(self.refusal("another directory, or a later state of this one, is the owner"))
            }
            Some(found) if *found != self.new_owner() => {
                Err(self.refusal("the owner is a cluster that this directory has left"))
            }
            Some(_) | None => Ok(binding),
        }
    }

    fn refusal(self, why: &str) -> String {
        let url = self.bucket.location().to_string();
        let purpose = match self.is_member {
            true => "To let it write, stop any other cluster with the same id, and",
            false => "To make it the owner in place of any other server,",
        };
        format!(
            "this server only reads from {url}, because {why}. {purpose} \
             run `uringlog remote claim {} --remote {}`",
            shell_word(&self.root.path.to_string_lossy()),
            shell_word(&url)
        )
    }
}
