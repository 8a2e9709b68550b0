//! Access control entries (ACLs) and filters for them, in the numbers that Kafka's metadata log and
//! its protocol share.

use std::fmt;

/// The name of the one resource of type cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// As a literal name every resource of a type, as a host every address.
pub const WILDCARD: &str = "*";

/// The principal that stands for all.
pub const EVERYONE: &str = "User:*";

/// In a filter, the number that matches every type, pattern, operation or permission.
pub const ANY: i8 = 1;

/// A number that means nothing in its place.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("Invalid {field} {code}")]
pub struct UnknownCode {
    field: &'static str,
    code: i8,
}

macro_rules! codes {
    ($(#[$about:meta])* $name:ident $field:literal { $($it:ident = $code:literal $word:literal,)* })
    => {
        $(#[$about])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum $name {
            $(#[doc = $word] $it,)*
        }

        impl $name {
            /// All of them.
            pub const VALUES: &[$name] = &[$($name::$it,)*];

            /// Kafka's number.
            pub const fn code(self) -> i8 {
                match self { $($name::$it => $code,)* }
            }

            /// Kafka's name.
            pub const fn name(self) -> &'static str {
                match self { $($name::$it => $word,)* }
            }
        }

        impl TryFrom<i8> for $name {
            type Error = UnknownCode;

            fn try_from(code: i8) -> Result<$name, UnknownCode> {
                match code {
                    $($code => Ok($name::$it),)*
                    _ => Err(UnknownCode { field: $field, code }),
                }
            }
        }
    };
}

codes! {
    /// What an ACL is about.
    ResourceType "resourceType" {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

codes! {
    /// Whether an ACL has a whole name or the beginning of names.
    PatternType "patternType" {
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

codes! {
    /// What is done with a resource.
    Operation "operation" {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

codes! {
    /// Whether an ACL grants or forbids.
    Permission "permissionType" {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

impl ResourceType {
    /// What can be done with such a resource (`AclEntry.supportedOperations`).
    pub const fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

impl Operation {
    /// Its place in a set of operations, as the protocol's authorized operations have it.
    pub const fn bit(self) -> u16 {
        1 << self.code()
    }
}

/// What the metadata log calls an ACL by.
pub type AclId = [u8; 16];

/// One rule. Sorted, those of one resource stand together.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Acl {
    /// The kind of resource.
    pub resource_type: ResourceType,
    /// Its name, the beginning of names, or [`WILDCARD`].
    pub name: String,
    /// How the name is meant.
    pub pattern: PatternType,
    /// `User:NAME`, or [`EVERYONE`].
    pub principal: String,
    /// The client's address, or [`WILDCARD`].
    pub host: String,
    /// What is allowed or denied.
    pub operation: Operation,
    /// Which of the two.
    pub permission: Permission,
}

impl Acl {
    /// Whether it is about the resource of this name.
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }

    /// Bytes of its name, principal and host.
    pub fn text_bytes(&self) -> usize {
        self.name.len() + self.principal.len() + self.host.len()
    }
}

/// As Kafka's logs show one.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Acl { resource_type, name, pattern, principal, host, operation, permission } = self;
        write!(
            f,
            "StandardAcl[resourceType={}, resourceName={name}, patternType={}, \
             principal={principal}, host={host}, operation={}, permissionType={}]",
            resource_type.name(),
            pattern.name(),
            operation.name(),
            permission.name()
        )
    }
}

/// How a filter's name is meant.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum PatternFilter {
    /// ACLs with that name, literal or prefixed.
    #[default]
    Any,
    /// All that cover the resource of that name.
    Match,
    /// Those with that name and this pattern.
    Only(PatternType),
}

impl PatternFilter {
    const MATCH: i8 = 2;

    /// Kafka's number.
    pub const fn code(self) -> i8 {
        match self {
            PatternFilter::Any => ANY,
            PatternFilter::Match => PatternFilter::MATCH,
            PatternFilter::Only(pattern) => pattern.code(),
        }
    }
}

impl TryFrom<i8> for PatternFilter {
    type Error = UnknownCode;

    fn try_from(code: i8) -> Result<PatternFilter, UnknownCode> {
        match code {
            ANY => Ok(PatternFilter::Any),
            PatternFilter::MATCH => Ok(PatternFilter::Match),
            _ => code.try_into().map(PatternFilter::Only),
        }
    }
}

/// Picks ACLs by their fields, compared as they were written; `None` matches all.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[expect(missing_docs, reason = "the fields are those of an ACL")]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub name: Option<String>,
    pub pattern: PatternFilter,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Whether it picks this one.
    pub fn matches(&self, acl: &Acl) -> bool {
        let name = self.name.as_deref();
        let is_named = name.is_none_or(|name| name == acl.name);
        let has_pattern = match self.pattern {
            PatternFilter::Any => is_named,
            PatternFilter::Match => name.is_none_or(|name| acl.covers(name)),
            PatternFilter::Only(pattern) => is_named && pattern == acl.pattern,
        };
        has_pattern
            && self.resource_type.is_none_or(|it| it == acl.resource_type)
            && self.principal.as_ref().is_none_or(|it| *it == acl.principal)
            && self.host.as_ref().is_none_or(|it| *it == acl.host)
            && self.operation.is_none_or(|it| it == acl.operation)
            && self.permission.is_none_or(|it| it == acl.permission)
    }
}

/// The filter that picks this ACL and no other.
impl From<Acl> for AclFilter {
    fn from(acl: Acl) -> AclFilter {
        AclFilter {
            resource_type: Some(acl.resource_type),
            name: Some(acl.name),
            pattern: PatternFilter::Only(acl.pattern),
            principal: Some(acl.principal),
            host: Some(acl.host),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }
}

/// A filter's number; [`ANY`] is `None`.
///
/// # Errors
/// [`UnknownCode`].
pub fn unless_any<T: TryFrom<i8, Error = UnknownCode>>(code: i8) -> Result<Option<T>, UnknownCode> {
    (code != ANY).then(|| code.try_into()).transpose()
}
