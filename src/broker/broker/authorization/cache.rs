//! Caches one shard's authorization decisions until the ACLs change.
//!
//! The key of a decision is a 128-bit SipHash of the question under a secret key. So no client can
//! craft a collision with another's entry, and all entries have the same size however long their
//! names are.

use std::collections::HashMap;
use std::hash::Hash;

use siphasher::sip128::{Hasher128, SipHasher13};

use crate::broker::authorization::decide::{Resource, Rights};
use crate::format::acl::Operation;

/// The most decisions that a shard keeps. They take 2.4 MB. A full cache is cleared.
pub const DECISIONS_MAX: usize = 110_000;

/// A hash of a client, an operation and a resource.
pub type Fingerprint = [u8; 16];

/// The cached decisions of one authorizer.
pub struct Cache {
    hasher: SipHasher13,
    acls_version: u64,
    decisions: HashMap<Fingerprint, bool>,
}

impl Cache {
    /// Creates an empty cache. `secret` has to be random.
    pub fn new(secret: &[u8; 16]) -> Cache {
        Cache {
            hasher: SipHasher13::new_with_key(secret),
            acls_version: 0,
            decisions: HashMap::new(),
        }
    }

    /// Whether [`Rights::rule`] allows the operation.
    pub fn allows(
        &mut self,
        rights: Rights<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let question = self.fingerprint(rights, operation, Some(resource));
        self.get_or_decide(rights, question, || rights.rule(operation, resource).allows())
    }

    /// The cached result of [`Rights::may_write_some_topic`].
    pub fn may_write_some_topic(&mut self, rights: Rights<'_>) -> bool {
        let question = self.fingerprint(rights, Operation::Write, None);
        self.get_or_decide(rights, question, || rights.may_write_some_topic())
    }

    /// The number of cached decisions.
    pub fn count(&self) -> usize {
        self.decisions.len()
    }

    pub(crate) fn fingerprint(
        &self,
        rights: Rights<'_>,
        operation: Operation,
        resource: Option<Resource<'_>>,
    ) -> Fingerprint {
        let mut hasher = self.hasher;
        (rights.principal, rights.address, operation, resource).hash(&mut hasher);
        hasher.finish128().as_bytes()
    }

    fn get_or_decide(
        &mut self,
        rights: Rights<'_>,
        question: Fingerprint,
        decide: impl Fn() -> bool,
    ) -> bool {
        if self.acls_version != rights.acls.version() || DECISIONS_MAX <= self.decisions.len() {
            self.acls_version = rights.acls.version();
            self.decisions.clear();
        }
        *self.decisions.entry(question).or_insert_with(decide)
    }
}
