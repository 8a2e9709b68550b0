//! The rules of Kafka's StandardAuthorizer, as functions of the settings and the ACLs. The first
//! rule that applies decides:
//!
//! 1. A super user is allowed.
//! 2. A matching DENY denies.
//! 3. A matching ALLOW allows.
//! 4. If no ACL of any principal covers the resource, `allow.everyone.if.no.acl.found` decides.
//! 5. Everything else is denied.

use std::net::IpAddr;
use std::sync::Arc;

use crate::broker::metadata::acls::{Acls, Entry};
use crate::config::AuthorizerConfig;
use crate::format::acl::{
    Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD,
};

/// The resource that a request acts on.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Resource<'a> {
    /// A topic, which need not exist.
    Topic(&'a str),
    /// A group.
    Group(&'a str),
    /// A transactional id.
    TransactionalId(&'a str),
    /// The cluster.
    Cluster,
}

impl<'a> Resource<'a> {
    /// The resource's type and name, as ACLs state them.
    pub fn parts(self) -> (ResourceType, &'a str) {
        match self {
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(name) => (ResourceType::Group, name),
            Resource::TransactionalId(name) => (ResourceType::TransactionalId, name),
            Resource::Cluster => (ResourceType::Cluster, CLUSTER_NAME),
        }
    }
}

/// The rule by which an operation is allowed or denied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule<'a> {
    /// The client is in `super.users`.
    SuperUser,
    /// This ACL allows or denies the operation.
    MatchingAcl(&'a Acl),
    /// The resource has no ACL, and is open to all.
    DefaultAllow,
    /// No ACL allows the operation.
    DefaultDeny,
}

impl Rule<'_> {
    /// Whether the rule allows the operation.
    pub fn allows(self) -> bool {
        match self {
            Rule::SuperUser | Rule::DefaultAllow => true,
            Rule::MatchingAcl(acl) => acl.permission == Permission::Allow,
            Rule::DefaultDeny => false,
        }
    }
}

/// Decides which operations one client may perform.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    /// The authorizer's settings.
    pub config: &'a AuthorizerConfig,
    /// All ACLs.
    pub acls: &'a Acls,
    /// The client's principal.
    pub principal: &'a Arc<str>,
    /// The address that the client connects from.
    pub address: IpAddr,
}

impl<'a> Rights<'a> {
    /// Finds the rule that decides about an operation on a resource.
    pub fn rule(self, operation: Operation, resource: Resource<'_>) -> Rule<'a> {
        if self.config.super_users.contains(&**self.principal) {
            return Rule::SuperUser;
        }

        let (kind, name) = resource.parts();
        // A subject is a principal with a host. Several match a client, because of wildcards.
        let subjects = self.acls.subjects_of(self.principal, self.address);
        let mut allowing_acl = None;
        let mut is_covered = false;
        for by_subject in self.acls.covering(kind, name) {
            is_covered = true;
            let of_client = subjects.clone().filter_map(|subject| by_subject.get(&subject));
            for acl in of_client.flatten().map(acl_of) {
                if !self.is_relevant(acl, operation) {
                    continue;
                }
                match acl.permission {
                    Permission::Deny => return Rule::MatchingAcl(acl),
                    Permission::Allow => allowing_acl = Some(acl),
                }
            }
        }

        match allowing_acl {
            Some(acl) => Rule::MatchingAcl(acl),
            None if !is_covered && self.config.allows_without_acl => Rule::DefaultAllow,
            None => Rule::DefaultDeny,
        }
    }

    /// Whether there could be a topic that the client may write to
    /// (`Authorizer#authorizeByResourceType`).
    pub fn may_write_some_topic(self) -> bool {
        /// Kafka first asks about this name, which settles it for super users and for resources
        /// without ACLs.
        const ANY_TOPIC: Resource<'_> = Resource::Topic("hardcode");
        if self.rule(Operation::Write, ANY_TOPIC).allows() {
            return true;
        }

        let subjects = self.acls.subjects_of(self.principal, self.address);
        let is_about_writes = |acl: &Acl, permission| {
            acl.resource_type == ResourceType::Topic
                && acl.permission == permission
                && self.is_relevant(acl, Operation::Write)
        };
        let is_overridden = |allow: &Acl| {
            for by_subject in self.acls.covering(ResourceType::Topic, &allow.name) {
                let of_client = subjects.clone().filter_map(|subject| by_subject.get(&subject));
                for acl in of_client.flatten().map(acl_of) {
                    if is_about_writes(acl, Permission::Deny) && includes(acl, allow) {
                        return true;
                    }
                }
            }
            false
        };

        let entries = subjects.clone().flat_map(|subject| self.acls.of_subject(&subject));
        entries
            .map(acl_of)
            .any(|acl| is_about_writes(acl, Permission::Allow) && !is_overridden(acl))
    }

    /// Whether an ACL is in force and applies to the operation.
    fn is_relevant(self, acl: &Acl, operation: Operation) -> bool {
        applies(acl, operation) && self.acls.counts(acl)
    }
}

fn acl_of(entry: &Entry) -> &Acl {
    let (_id, acl) = &**entry;
    acl
}

/// Whether an ACL applies to an operation. An ALLOW to use or change a resource implies the right
/// to describe it. A DENY implies nothing.
fn applies(acl: &Acl, requested: Operation) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    match (acl.operation, requested) {
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs) => {
            acl.permission == Permission::Allow
        }
        (stated, _) => stated == All || stated == requested,
    }
}

/// Whether `outer` covers every name that `inner` covers. The caller has checked that `outer`
/// covers the name that is written in `inner`.
fn includes(outer: &Acl, inner: &Acl) -> bool {
    let is_wildcard = |acl: &Acl| acl.pattern == PatternType::Literal && acl.name == WILDCARD;
    match outer.pattern {
        PatternType::Literal => is_wildcard(outer) || inner.pattern == PatternType::Literal,
        PatternType::Prefixed => !is_wildcard(inner),
    }
}
