//! Access control entries (ACLs) and filters for them. The numeric codes are those that Kafka uses
//! both in its metadata log and in its protocol.

use std::fmt;

/// The name of the one resource of type cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// As a literal name, this matches every resource of a type. As a host, it matches every address.
pub const WILDCARD: &str = "*";

/// The principal that matches every user.
pub const EVERYONE: &str = "User:*";

/// In a filter, the number that matches every type, pattern, operation or permission.
pub const ANY: i8 = 1;

/// A code that is not defined for its field.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("Invalid {field} {code}")]
pub struct UnknownCode {
    field: &'static str,
    code: i8,
}

// Defines an enum whose variants have a code and a name in Kafka. `$field` names the enum in
// errors.
macro_rules! codes {
    ($(#[$about:meta])* $name:ident $field:literal {
        $($variant:ident = $code:literal $word:literal,)*
    }) => {
        $(#[$about])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum $name {
            $(#[doc = $word] $variant,)*
        }

        impl $name {
            /// All variants.
            pub const VALUES: &[$name] = &[$($name::$variant,)*];

            /// Kafka's number.
            pub const fn code(self) -> i8 {
                match self { $($name::$variant => $code,)* }
            }

            /// Kafka's name.
            pub const fn name(self) -> &'static str {
                match self { $($name::$variant => $word,)* }
            }
        }

        impl TryFrom<i8> for $name {
            type Error = UnknownCode;

            fn try_from(code: i8) -> Result<$name, UnknownCode> {
                match code {
                    $($code => Ok($name::$variant),)*
                    _ => Err(UnknownCode { field: $field, code }),
                }
            }
        }
    };
}

codes! {
    /// The type of resource that an ACL applies to.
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
    /// Whether an ACL's name is a whole name or a prefix.
    PatternType "patternType" {
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

codes! {
    /// An operation on a resource.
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
    /// The operations that this type of resource supports (`AclEntry.supportedOperations`).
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
    /// The operation's bit in the protocol's sets of authorized operations.
    pub const fn bit(self) -> u16 {
        1 << self.code()
    }
}

/// The id of an ACL in the metadata log.
pub type AclId = [u8; 16];

/// One access rule. The sort order keeps the rules of a resource together.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Acl {
    /// The kind of resource.
    pub resource_type: ResourceType,
    /// The resource's name, a prefix of names, or [`WILDCARD`].
    pub name: String,
    /// Whether `name` is literal or a prefix.
    pub pattern: PatternType,
    /// `User:NAME`, or [`EVERYONE`].
    pub principal: String,
    /// The client's address, or [`WILDCARD`].
    pub host: String,
    /// The operation that is allowed or denied.
    pub operation: Operation,
    /// Whether the operation is allowed or denied.
    pub permission: Permission,
}

impl Acl {
    /// Whether the ACL applies to the resource with this name.
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }

    /// The total size of the name, the principal and the host.
    pub fn text_bytes(&self) -> usize {
        self.name.len() + self.principal.len() + self.host.len()
    }
}

/// Formats the ACL as Kafka's logs do.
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

/// The way in which a filter's name selects ACLs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum PatternFilter {
    /// Selects the ACLs with that name, whether they are literal or prefixed.
    #[default]
    Any,
    /// Selects all ACLs that apply to the resource with that name.
    Match,
    /// Selects the ACLs with that name and this pattern type.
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

/// Selects ACLs by their fields. A field is compared literally, and `None` matches every value.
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
    /// Whether the filter selects this ACL.
    pub fn matches(&self, acl: &Acl) -> bool {
        let name = self.name.as_deref();
        let has_same_name = name.is_none_or(|name| name == acl.name);
        let name_matches = match self.pattern {
            PatternFilter::Any => has_same_name,
            PatternFilter::Match => name.is_none_or(|name| acl.covers(name)),
            PatternFilter::Only(pattern) => has_same_name && pattern == acl.pattern,
        };
        name_matches
            && self.resource_type.is_none_or(|resource_type| resource_type == acl.resource_type)
            && self.principal.as_ref().is_none_or(|principal| *principal == acl.principal)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && self.operation.is_none_or(|operation| operation == acl.operation)
            && self.permission.is_none_or(|permission| permission == acl.permission)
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

/// Converts a code in a filter. [`ANY`] becomes `None`.
///
/// # Errors
/// [`UnknownCode`].
pub fn unless_any<T: TryFrom<i8, Error = UnknownCode>>(code: i8) -> Result<Option<T>, UnknownCode> {
    if code == ANY {
        return Ok(None);
    }
    T::try_from(code).map(Some)
}
