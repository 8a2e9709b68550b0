use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::Resource::Topic;
use super::cache::{Cache, DECISIONS_MAX};
use super::decide::Rights;
use crate::broker::metadata::acls::Acls;
use crate::config::AuthorizerConfig;
use crate::format::acl::Operation::{
    All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use crate::format::acl::PatternType::{Literal, Prefixed};
use crate::format::acl::Permission::{Allow, Deny};
use crate::format::acl::{Acl, AclFilter, Operation, PatternType, Permission, ResourceType};

fn acl(permission: Permission, operation: Operation, name: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        name: name.into(),
        pattern: Literal,
        principal: "User:a".into(),
        host: "*".into(),
        operation,
        permission,
    }
}

fn indexed(list: &[Acl]) -> Acls {
    let mut acls = Acls::default();
    assert!((0_u128..).zip(list).all(|(id, acl)| acls.insert(id.to_be_bytes(), acl)));
    acls
}

/// The operations that `User:a` may perform on a topic.
fn allowed(list: &[Acl], address: &str, topic: &str) -> Vec<Operation> {
    let config = &AuthorizerConfig::default();
    let acls = &indexed(list);
    let principal = &"User:a".into();
    let rights = Rights { config, acls, principal, address: address.parse().expect("an address") };
    let operations = ResourceType::Topic.operations().iter().copied();
    operations.filter(|&operation| rights.rule(operation, Topic(topic)).allows()).collect()
}

#[test]
fn an_allow_implies_describe_and_a_deny_beats_it_but_implies_nothing() {
    for (rules, expected) in [
        (vec![(Allow, Write)], vec![Write, Describe]),
        (vec![(Allow, Delete)], vec![Delete, Describe]),
        (vec![(Allow, Alter)], vec![Alter, Describe]),
        (vec![(Allow, Create)], vec![Create]),
        (vec![(Allow, AlterConfigs)], vec![DescribeConfigs, AlterConfigs]),
        (vec![(Allow, Read), (Deny, Read)], vec![Describe]),
        (vec![(Deny, Describe), (Allow, Read)], vec![Read]),
        (vec![(Allow, Read), (Deny, All)], vec![]),
    ] {
        let list: Vec<_> =
            rules.iter().map(|&(permission, operation)| acl(permission, operation, "t")).collect();
        assert_eq!(allowed(&list, "::1", "t"), expected, "{rules:?}");
    }
}

#[test]
fn prefixes_nest_and_only_a_literal_asterisk_is_a_wildcard() {
    let prefixed = |operation, name| Acl { pattern: Prefixed, ..acl(Allow, operation, name) };
    let list = [
        prefixed(Read, "a"),
        prefixed(Write, "abc"),
        prefixed(Alter, "*"),
        acl(Allow, Create, "*"),
    ];
    assert_eq!(allowed(&list, "::1", "abd"), [Read, Create, Describe]);
    assert_eq!(allowed(&list, "::1", "abc"), [Read, Write, Create, Describe]);
    assert_eq!(allowed(&list, "::1", "*x"), [Create, Alter, Describe]);
    assert_eq!(allowed(&list, "::1", "\u{e4}"), [Create]);
}

#[test]
fn hosts_are_compared_as_addresses() {
    for (host, address, matches) in [
        ("10.0.0.1", "10.0.0.1", true),
        ("10.0.0.1", "::ffff:10.0.0.1", true),
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("::1", "::1", true),
        ("fe80:0:0:0:0:0:0:1%2", "fe80::1", true),
        ("10.0.0.1", "10.0.0.10", false),
        ("10.0.0.0/8", "10.0.0.0", false),
        ("localhost", "127.0.0.1", false),
        ("", "127.0.0.1", false),
    ] {
        let list = [Acl { host: host.into(), ..acl(Allow, Create, "t") }];
        assert_eq!(allowed(&list, address, "t") == [Create], matches, "{host} and {address}");
    }
}

#[test]
fn the_cache_is_bounded() {
    let config = &AuthorizerConfig::default();
    let acls = &Acls::default();
    let principal = &"User:a".into();
    let rights = Rights { config, acls, principal, address: [0; 4].into() };
    let mut cache = Cache::new(&[1; 16]);
    for number in 0..=DECISIONS_MAX {
        assert!(!cache.allows(rights, Read, Topic(&number.to_string())));
    }
    assert_eq!(cache.count(), 1);
}

const NAMES: &[&str] = &["*", "a", "ab", "abc", "b", "\u{e4}"];

fn any_acl() -> impl Strategy<Value = Acl> {
    let resource = (select(&ResourceType::VALUES[..2]), select(NAMES), select(PatternType::VALUES));
    let subject = (select(&["User:a", "User:A", "User:*"]), select(&["*", "1.1.1.1", "2.2.2.2"]));
    (resource, subject, select(&[Allow, Allow, Deny]), select(&[All, Read, Write])).prop_map(
        |((resource_type, name, pattern), (principal, host), permission, operation)| Acl {
            resource_type,
            pattern,
            principal: principal.into(),
            host: host.into(),
            ..acl(permission, operation, name)
        },
    )
}

/// Applies the rules to a plain list, without an index.
fn may_write(list: &[Acl], rights: Rights<'_>, topic: &str) -> bool {
    let covering =
        list.iter().filter(|acl| acl.resource_type == ResourceType::Topic && acl.covers(topic));
    let matching = covering.clone().filter(|acl| {
        ["User:*", rights.principal].contains(&&*acl.principal)
            && ["*", &rights.address.to_string()].contains(&&*acl.host)
            && acl.operation != Read
    });
    let by_default = rights.config.allows_without_acl && covering.count() == 0;
    matching.map(|acl| acl.permission).min().map_or(by_default, |strongest| strongest == Allow)
}

fn check_decisions(list: &[Acl], rights: Rights<'_>, cache: &mut Cache) {
    let mut is_any = false;
    let topics = NAMES.iter().flat_map(|name| [name.to_string(), format!("{name}z")]);
    for topic in topics.chain(["z".into()]) {
        let expected = may_write(list, rights, &topic);
        assert_eq!(cache.allows(rights, Write, Topic(&topic)), expected, "{topic}");
        is_any |= expected;
    }
    assert_eq!(cache.may_write_some_topic(rights), is_any);
}

fn check_filters(list: &[Acl], acls: &Acls, like: &Acl) {
    assert_eq!(acls.contains(like), list.contains(like));
    for fields in 0..32_i8 {
        let filter = AclFilter {
            name: (fields & 1 == 0).then(|| like.name.clone()),
            principal: (fields & 2 == 0).then(|| like.principal.clone()),
            host: (fields & 4 == 0).then(|| like.host.clone()),
            pattern: (fields / 8 + 1).try_into().expect("one of four"),
            ..AclFilter::default()
        };
        let matches: Vec<_> =
            acls.candidates(&filter).filter(|entry| filter.matches(&entry.1)).collect();
        let distinct: BTreeSet<_> = matches.iter().collect();
        let expected = list.iter().filter(|acl| filter.matches(acl)).count();
        assert_eq!([matches.len(), distinct.len()], [expected; 2], "{filter:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn indexes_and_cache_agree_with_a_plain_list_while_acls_go(
        mut list in prop::collection::vec(any_acl(), 1..20),
        allows_without_acl: bool,
    ) {
        let config = &AuthorizerConfig { allows_without_acl, ..Default::default() };
        let mut acls = indexed(&list);
        let mut cache = Cache::new(&[1; 16]);
        let whole_list = list.clone();
        let older_image = acls.clone();
        while let Some(gone) = list.pop() {
            let id = u128::try_from(list.len()).expect("few").to_be_bytes();
            assert!(!acls.insert(id, &gone) && acls.remove(id) && !acls.remove(id));
            check_filters(&list, &acls, &gone);
            for (user, host) in [("User:a", 1), ("User:a", 2), ("User:b", 1)] {
                let principal = &Arc::from(user);
                let address = [host; 4].into();
                let rights = Rights { config, acls: &acls, principal, address };
                check_decisions(&list, rights, &mut cache);
            }
        }
        check_filters(&whole_list, &older_image, &whole_list[0]);
    }
}
