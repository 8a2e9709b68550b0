//! One shard's decisions since the ACLs last changed.
//!
//! A question is kept as its SipHash of 128 bits under a secret key, so that nobody can aim at
//! another's entry, and an entry has one size however long its names are.

use std::collections::HashMap;
use std::hash::Hash;

use siphasher::sip128::{Hasher128, SipHasher13};

use crate::broker::authorization::decide::{Resource, Rights};
use crate::format::acl::Operation;

/// Decisions that a shard keeps, in 2.4 MB. One more, and it begins anew.
pub const DECISIONS_MAX: usize = 110_000;

/// Stands for a client and what it asks.
pub type Fingerprint = [u8; 16];

/// Decisions of one authorizer.
pub struct Cache {
    hasher: SipHasher13,
    acls_version: u64,
    decisions: HashMap<Fingerprint, bool>,
}

impl Cache {
    /// An empty one; `secret` has to be random.
    pub fn new(secret: &[u8; 16]) -> Cache {
        Cache {
            hasher: SipHasher13::new_with_key(secret),
            acls_version: 0,
            decisions: HashMap::new(),
        }
    }

    /// As [`Rights::rule`] decides.
    pub fn allows(
        &mut self,
        rights: Rights<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let question = self.fingerprint(rights, operation, Some(resource));
        self.get_or(rights, question, || rights.rule(operation, resource).allows())
    }

    /// As [`Rights::may_write_some_topic`].
    pub fn may_write_some_topic(&mut self, rights: Rights<'_>) -> bool {
        let question = self.fingerprint(rights, Operation::Write, None);
        self.get_or(rights, question, || rights.may_write_some_topic())
    }

    /// How many decisions it has.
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

    fn get_or(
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
