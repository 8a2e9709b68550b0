//! What a decision and a change cost among few and many ACLs:
//! `cargo bench -p bench-harness --bench acls`.

use std::hint::black_box;
use std::sync::Arc;

use criterion::Criterion;
use uringlog::broker::authorization::Resource::Topic;
use uringlog::broker::authorization::cache::Cache;
use uringlog::broker::authorization::decide::Rights;
use uringlog::broker::metadata::acls::Acls;
use uringlog::config::AuthorizerConfig;
use uringlog::format::acl::{Acl, Operation, PatternType, Permission, ResourceType};

/// Every ACL has a user of its own, and every tenth is a prefix.
fn acl(number: u128, topics: u128) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        name: format!("team-{}.events", number % topics),
        pattern: if number.is_multiple_of(10) {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        },
        principal: format!("User:service-{number}"),
        host: "*".to_owned(),
        operation: Operation::Write,
        permission: Permission::Allow,
    }
}

fn measure(criterion: &mut Criterion, count: u128, topics: u128) {
    let mut acls = Acls::default();
    let mut clients = Vec::new();
    for number in 0..count {
        assert!(acls.insert(number.to_be_bytes(), &acl(number, topics)));
    }
    // In another order than they lie in memory.
    for acl in (0..count).map(|number| acl(number * 7919 % count, topics)) {
        clients.push((Arc::<str>::from(acl.principal), acl.name));
    }
    let config = &AuthorizerConfig::default();
    let address = [10, 0, 0, 1].into();
    let mut turns = clients.iter().cycle().map(|(principal, topic)| {
        (Rights { config, acls: &acls, principal, address }, Topic(topic))
    });
    let mut cache = Cache::new(&[7; 16]);
    let mut group = criterion.benchmark_group(format!("{count} ACLs on {topics} topics"));
    group.bench_function("cached", |bencher| {
        bencher.iter(|| {
            turns.next().map(|(who, what)| assert!(cache.allows(who, Operation::Write, what)))
        });
    });
    group.bench_function("first", |bencher| {
        bencher.iter(|| {
            turns.next().map(|(who, what)| assert!(who.rule(Operation::Write, what).allows()))
        });
    });
    let new = acl(count + 1, topics);
    group.bench_function("next image", |bencher| {
        bencher.iter(|| black_box(&mut acls.clone()).insert([u8::MAX; 16], &new));
    });
    group.finish();
}

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    for (count, topics) in [(100, 100), (100_000, 100_000), (100_000, 1)] {
        measure(&mut criterion, count, topics);
    }
    criterion.final_summary();
}
