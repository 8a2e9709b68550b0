//! From options to the ACLs that they mean. A broker stores any text, so what could never match a
//! client is refused here.

use std::net::IpAddr;

use crate::broker::authorization::audit::java_address;
use crate::cli::args::acl::{Change, Resources};
use crate::format::acl::{
    Acl, AclFilter, CLUSTER_NAME, Operation, PatternFilter, PatternType, Permission, ResourceType,
    WILDCARD,
};
use crate::format::names::TopicName;

/// All ACLs of these resources and principals; none of either means any.
pub fn all_of(resources: &Resources, principals: &[String]) -> Vec<AclFilter> {
    let of_resource = |(kind, name): (_, &str)| AclFilter {
        resource_type: Some(kind),
        name: Some(name.to_owned()),
        pattern: pattern(resources, kind),
        ..AclFilter::default()
    };
    let mut filters: Vec<_> = named(resources).map(of_resource).collect();
    if filters.is_empty() {
        filters.push(AclFilter::default());
    }
    if principals.is_empty() {
        return filters;
    }
    let each = principals.iter().flat_map(|principal| {
        filters.iter().map(|it| AclFilter { principal: Some(principal.clone()), ..it.clone() })
    });
    each.collect()
}

/// The ACLs to add.
pub fn additions(change: &Change) -> Result<Vec<Acl>, String> {
    let finish = |acl: Acl| {
        let PatternFilter::Only(pattern) = pattern(&change.resources, acl.resource_type) else {
            return Err("an ACL is added with --pattern literal or prefixed".to_owned());
        };
        let acl = Acl { pattern, host: host(&acl.host)?, ..acl };
        check(&acl).map(|()| acl)
    };
    spelled_out(change)?.into_iter().map(finish).collect()
}

/// The filters for the ACLs to remove. They aren't validated, as other tools may have added
/// anything.
pub fn removals(change: &Change) -> Result<Vec<AclFilter>, String> {
    let mut filters = Vec::new();
    for acl in spelled_out(change)? {
        let as_added = host(&acl.host).ok().filter(|it| *it != acl.host);
        let filter =
            AclFilter { pattern: pattern(&change.resources, acl.resource_type), ..acl.into() };
        filters.extend(as_added.map(|it| AclFilter { host: Some(it), ..filter.clone() }));
        filters.push(filter);
    }
    Ok(filters)
}

/// The resources that the options name.
pub fn named(resources: &Resources) -> impl Iterator<Item = (ResourceType, &str)> {
    let lists = [
        (ResourceType::Topic, &resources.topic),
        (ResourceType::Group, &resources.group),
        (ResourceType::TransactionalId, &resources.transactional_id),
        (ResourceType::DelegationToken, &resources.delegation_token),
        (ResourceType::User, &resources.user_principal),
    ];
    let each =
        lists.into_iter().flat_map(|(kind, all)| all.iter().map(move |it| (kind, it.trim())));
    each.chain(resources.cluster.first().map(|_| (ResourceType::Cluster, CLUSTER_NAME)))
}

/// The cluster has one name, which is no prefix.
fn pattern(resources: &Resources, kind: ResourceType) -> PatternFilter {
    match (kind, resources.pattern) {
        (ResourceType::Cluster, PatternFilter::Only(_)) => {
            PatternFilter::Only(PatternType::Literal)
        }
        (_, pattern) => pattern,
    }
}

/// Each resource with each of its operations, for each principal and host; all of them literal.
fn spelled_out(change: &Change) -> Result<Vec<Acl>, String> {
    let anywhere = [WILDCARD.to_owned()];
    let mut subjects = Vec::new();
    let mut acls = Vec::new();
    for (permission, principals, hosts) in [
        (Permission::Allow, &change.allow_principal, &change.allow_host[..]),
        (Permission::Deny, &change.deny_principal, &change.deny_host[..]),
    ] {
        for host in if hosts.is_empty() { &anywhere } else { hosts } {
            subjects.extend(principals.iter().map(|principal| (permission, principal, host)));
        }
    }
    let cluster = change.idempotent.then_some((ResourceType::Cluster, CLUSTER_NAME));
    for (resource_type, name) in named(&change.resources).chain(cluster) {
        for operation in operations(change, resource_type)?.iter().copied() {
            acls.extend(subjects.iter().map(|&(permission, principal, host)| Acl {
                resource_type,
                name: name.to_owned(),
                pattern: PatternType::Literal,
                principal: principal.clone(),
                host: host.trim().to_owned(),
                operation,
                permission,
            }));
        }
    }
    if acls.is_empty() {
        return Err("name a resource: --topic, --group, --transactional-id or --cluster".to_owned());
    }
    Ok(acls)
}

fn operations(change: &Change, kind: ResourceType) -> Result<&[Operation], String> {
    use Operation::{All, Create, Describe, IdempotentWrite, Read, Write};
    Ok(match (kind, change.producer, change.consumer) {
        (_, false, false) if change.operation.is_empty() => &[All],
        (_, false, false) => &change.operation,
        (ResourceType::Topic, true, true) => &[Read, Write, Create, Describe],
        (ResourceType::Topic, true, false) => &[Write, Create, Describe],
        (ResourceType::Topic, false, true) => &[Read, Describe],
        (ResourceType::Group, _, true) => &[Read],
        (ResourceType::TransactionalId, true, _) => &[Write, Describe],
        (ResourceType::Cluster, ..) if change.idempotent => &[IdempotentWrite],
        _ => return Err(format!("that role has no right on a {}; use --operation", kind.name())),
    })
}

/// As Java prints it: Kafka compares the text.
fn host(text: &str) -> Result<String, String> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(java_address(address)),
        Err(_) if text == WILDCARD => Ok(text.to_owned()),
        Err(_) => Err(format!("host {text:?} would match no client: write one IP address, or *")),
    }
}

fn check(
    Acl { resource_type, name, pattern, principal, operation, .. }: &Acl,
) -> Result<(), String> {
    let possible = resource_type.operations();
    if *operation != Operation::All && !possible.contains(operation) {
        let names = Vec::from_iter(possible.iter().map(|it| it.name())).join(", ");
        return Err(format!(
            "a {} has no {}, only {names}",
            resource_type.name(),
            operation.name()
        ));
    }
    let (kind, user) = principal.split_once(':').expect("it was parsed");
    if user.is_empty()
        || user.contains("User:")
        || (kind != "User" && kind.eq_ignore_ascii_case("User"))
    {
        return Err(format!("{principal:?} would match no client: write one User:NAME an option"));
    }
    if name == WILDCARD && *pattern == PatternType::Literal {
        Ok(())
    } else if name.is_empty() || name.ends_with(WILDCARD) {
        Err(format!("{name:?} is no pattern: write * alone, or a beginning and --pattern prefixed"))
    } else if *resource_type == ResourceType::Topic {
        TopicName::new(name).map(drop).map_err(|error| error.to_string())
    } else {
        Ok(())
    }
}
