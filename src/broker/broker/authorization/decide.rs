//! The rules of Kafka's StandardAuthorizer, as functions of settings and ACLs. The first that
//! applies decides:
//!
//! 1. A super user is allowed.
//! 2. A matching DENY denies.
//! 3. A matching ALLOW allows.
//! 4. Where nobody's ACL covers the resource, `allow.everyone.if.no.acl.found` decides.
//! 5. The rest is denied.

use std::net::IpAddr;
use std::sync::Arc;

use crate::broker::metadata::acls::Acls;
use crate::config::AuthorizerConfig;
use crate::format::acl::{
    Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD,
};

/// What a request is about.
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
    /// Its type and name, as ACLs have them.
    pub fn parts(self) -> (ResourceType, &'a str) {
        match self {
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(name) => (ResourceType::Group, name),
            Resource::TransactionalId(name) => (ResourceType::TransactionalId, name),
            Resource::Cluster => (ResourceType::Cluster, CLUSTER_NAME),
        }
    }
}

/// Why something is allowed or denied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule<'a> {
    /// The client is in `super.users`.
    SuperUser,
    /// This ACL says so.
    MatchingAcl(&'a Acl),
    /// The resource has no ACL, and is open to all.
    DefaultAllow,
    /// Nothing allows it.
    DefaultDeny,
}

impl Rule<'_> {
    /// Which of the two.
    pub fn allows(self) -> bool {
        match self {
            Rule::SuperUser | Rule::DefaultAllow => true,
            Rule::MatchingAcl(acl) => acl.permission == Permission::Allow,
            Rule::DefaultDeny => false,
        }
    }
}

/// What one client may do.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    /// The authorizer's settings.
    pub config: &'a AuthorizerConfig,
    /// All ACLs.
    pub acls: &'a Acls,
    /// Who the client is.
    pub principal: &'a Arc<str>,
    /// Where it connects from.
    pub address: IpAddr,
}

impl<'a> Rights<'a> {
    /// The rule that decides.
    pub fn rule(self, operation: Operation, resource: Resource<'_>) -> Rule<'a> {
        if self.config.super_users.contains(&**self.principal) {
            return Rule::SuperUser;
        }
        let (kind, name) = resource.parts();
        let subjects = self.acls.subjects_of(self.principal, self.address);
        let mut allowing = None;
        let mut is_covered = false;
        for entries in self.acls.covering(kind, name) {
            is_covered = true;
            let own = subjects.clone().filter_map(|it| entries.get(&it)).flatten();
            for acl in own.map(|entry| &entry.1).filter(|acl| self.obeys(acl, operation)) {
                match acl.permission {
                    Permission::Deny => return Rule::MatchingAcl(acl),
                    Permission::Allow => allowing = Some(acl),
                }
            }
        }
        match allowing {
            Some(acl) => Rule::MatchingAcl(acl),
            None if !is_covered && self.config.allows_without_acl => Rule::DefaultAllow,
            None => Rule::DefaultDeny,
        }
    }

    /// Whether there could be a topic that the client may write to
    /// (`Authorizer#authorizeByResourceType`).
    pub fn may_write_some_topic(self) -> bool {
        /// What Kafka asks about first, for super users and resources without ACLs.
        const ANY_TOPIC: Resource<'_> = Resource::Topic("hardcode");
        let subjects = self.acls.subjects_of(self.principal, self.address);
        let is_write = |acl: &Acl, permission| {
            (acl.resource_type, acl.permission) == (ResourceType::Topic, permission)
                && self.obeys(acl, Operation::Write)
        };
        let is_void = |allow: &Acl| {
            let resources = self.acls.covering(ResourceType::Topic, &allow.name);
            let own = resources
                .flat_map(|entries| subjects.clone().filter_map(move |it| entries.get(&it)));
            own.flatten().any(|it| is_write(&it.1, Permission::Deny) && includes(&it.1, allow))
        };
        let mut own = subjects.clone().flat_map(|subject| self.acls.of_subject(&subject));
        self.rule(Operation::Write, ANY_TOPIC).allows()
            || own.any(|it| is_write(&it.1, Permission::Allow) && !is_void(&it.1))
    }

    fn obeys(self, acl: &Acl, operation: Operation) -> bool {
        applies(acl, operation) && self.acls.counts(acl)
    }
}

/// Who may use or change something may also see it; a DENY implies nothing.
fn applies(acl: &Acl, wanted: Operation) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    match (acl.operation, wanted) {
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs) => {
            acl.permission == Permission::Allow
        }
        (given, _) => given == All || given == wanted,
    }
}

/// Whether an ACL that covers the name of another covers every name that the other does.
fn includes(outer: &Acl, inner: &Acl) -> bool {
    let is_wildcard = |acl: &Acl| acl.pattern == PatternType::Literal && acl.name == WILDCARD;
    match outer.pattern {
        PatternType::Literal => is_wildcard(outer) || inner.pattern == PatternType::Literal,
        PatternType::Prefixed => !is_wildcard(inner),
    }
}
