//! Translates command-line options into ACLs and ACL filters. A broker stores any text, so this
//! module refuses ACLs that could never match a client.

use std::net::IpAddr;

use crate::broker::authorization::audit::java_address;
use crate::cli::args::acl::{Change, Resources};
use crate::format::acl::{
    Acl, AclFilter, CLUSTER_NAME, Operation, PatternFilter, PatternType, Permission, ResourceType,
    WILDCARD,
};
use crate::format::names::TopicName;

/// Returns filters for all ACLs of these resources and principals. An empty list of resources or of
/// principals matches any.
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
    let mut per_principal = Vec::new();
    for principal in principals {
        for filter in &filters {
            per_principal.push(AclFilter { principal: Some(principal.clone()), ..filter.clone() });
        }
    }
    per_principal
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
    expand(change)?.into_iter().map(finish).collect()
}

/// The filters for the ACLs to remove. They aren't validated, as other tools may have added
/// anything.
pub fn removals(change: &Change) -> Result<Vec<AclFilter>, String> {
    let mut filters = Vec::new();
    for acl in expand(change)? {
        // `acl add` stores a host in its normalized form, so both spellings are removed.
        let other_spelling = host(&acl.host).ok().filter(|normalized| *normalized != acl.host);
        let pattern = pattern(&change.resources, acl.resource_type);
        let filter = AclFilter { pattern, ..acl.into() };
        if let Some(host) = other_spelling {
            filters.push(AclFilter { host: Some(host), ..filter.clone() });
        }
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
    let by_name = lists
        .into_iter()
        .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.trim())));
    let has_cluster = !resources.cluster.is_empty();
    by_name.chain(has_cluster.then_some((ResourceType::Cluster, CLUSTER_NAME)))
}

/// Returns the pattern for a kind of resource. The cluster has only one name, so its ACLs are never
/// prefixed.
fn pattern(resources: &Resources, kind: ResourceType) -> PatternFilter {
    match (kind, resources.pattern) {
        (ResourceType::Cluster, PatternFilter::Only(_)) => {
            PatternFilter::Only(PatternType::Literal)
        }
        (_, pattern) => pattern,
    }
}

/// Returns a literal ACL for each combination of resource, operation, principal and host.
fn expand(change: &Change) -> Result<Vec<Acl>, String> {
    let anywhere = [WILDCARD.to_owned()];
    let mut subjects = Vec::new();
    let mut acls = Vec::new();
    for (permission, principals, hosts) in [
        (Permission::Allow, &change.allow_principal, &change.allow_host[..]),
        (Permission::Deny, &change.deny_principal, &change.deny_host[..]),
    ] {
        let hosts = if hosts.is_empty() { &anywhere } else { hosts };
        for host in hosts {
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

/// Normalizes a host to the form that Java prints, because Kafka compares hosts as text.
fn host(text: &str) -> Result<String, String> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(java_address(address)),
        Err(_) if text == WILDCARD => Ok(text.to_owned()),
        Err(_) => Err(format!("host {text:?} would match no client: write one IP address, or *")),
    }
}

/// Refuses an ACL that could never match a request.
fn check(acl: &Acl) -> Result<(), String> {
    let Acl { resource_type, name, pattern, principal, operation, .. } = acl;
    let possible = resource_type.operations();
    if *operation != Operation::All && !possible.contains(operation) {
        let names: Vec<_> = possible.iter().map(|operation| operation.name()).collect();
        let names = names.join(", ");
        return Err(format!(
            "a {} has no {}, only {names}",
            resource_type.name(),
            operation.name()
        ));
    }
    let (kind, user) = principal.split_once(':').expect("it was parsed");
    let has_wrong_case = kind != "User" && kind.eq_ignore_ascii_case("User");
    if user.is_empty() || user.contains("User:") || has_wrong_case {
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
