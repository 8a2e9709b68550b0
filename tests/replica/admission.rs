//! Each reason why a node may not join, as one change to a node that may.

use uringlog::format::properties::{DirectoryId, MetaProperties};
use uringlog::replica::admission::{
    Applicant, BrokerFacts, ClusterFacts, DirectoryFacts, DirectoryKind,
};
use uringlog::units::BrokerId;

struct Case {
    applicant: Applicant<'static>,
    directory: DirectoryFacts,
    cluster: ClusterFacts,
}

fn broker(id: u8, epoch: i64) -> BrokerFacts {
    let directories = vec![DirectoryId([id; 16])];
    let listeners = vec!["INTERNAL".to_owned()];
    BrokerFacts { id: BrokerId(id.into()), epoch, directories, listeners, is_active: true }
}

/// Node 4 comes back after a clean stop.
fn sound() -> Case {
    let node = BrokerId(4);
    let directory_id = Some(DirectoryId([4; 16]));
    let identity = Some(MetaProperties { cluster_id: "ours".into(), node_id: node, directory_id });
    Case {
        applicant: Applicant {
            node,
            cluster_id: None,
            inter_broker_listener: "INTERNAL",
            handles_acls: false,
            features: &[("metadata.version", 21, 33)],
        },
        directory: DirectoryFacts { identity, kind: DirectoryKind::Member, clean_epoch: Some(40) },
        cluster: ClusterFacts {
            id: "ours".into(),
            controllers: vec![BrokerId(100)],
            brokers: vec![broker(1, 90), broker(4, 40)],
            features: vec![("metadata.version".into(), 30)],
            has_acls: false,
        },
    }
}

fn decision(change: fn(&mut Case)) -> Result<(), String> {
    let mut case = sound();
    change(&mut case);
    case.applicant.check(&case.directory, &case.cluster).map_err(|refusal| refusal.to_string())
}

#[track_caller]
fn refuses(change: fn(&mut Case), words: &str) {
    let reason = decision(change).expect_err(words);
    assert!(reason.contains(words) && !reason.contains('\n'), "{reason}");
}

#[test]
fn each_refusal_has_its_reason() {
    refuses(|case| case.cluster.id = "theirs".into(), "belongs to cluster ours");
    refuses(|case| case.applicant.cluster_id = Some("typo"), "the setting is typo");
    refuses(|case| case.applicant.node = BrokerId(5), "belongs to node 4");
    refuses(|case| case.cluster.controllers.push(BrokerId(4)), "taken by a controller");
    refuses(|case| case.directory.kind = DirectoryKind::Standalone, "standalone");
    refuses(|case| case.directory.kind = DirectoryKind::Backup, "backup");
    refuses(|case| case.directory.identity = None, "no meta.properties");
    refuses(|case| case.cluster.brokers[1].id = BrokerId(7), "a copy of broker 7's");
    refuses(|case| case.directory.clean_epoch = Some(39), "restored");
    refuses(|case| case.cluster.features[0].1 = 20, "too old: metadata.version is 20");
    refuses(|case| case.cluster.features[0].1 = 34, "too new: metadata.version is 34");
    refuses(|case| case.cluster.features.push(("next.version".into(), 1)), "too new: next.version");
    refuses(|case| case.applicant.inter_broker_listener = "OTHER", "named OTHER, only INTERNAL");
    refuses(|case| case.cluster.has_acls = true, "authorizer");
}

#[test]
fn a_listener_may_be_renamed_while_all_brokers_are_stopped() {
    let renamed = |case: &mut Case| {
        case.applicant.inter_broker_listener = "OTHER";
        case.cluster.brokers[0].is_active = false;
    };
    assert_eq!(decision(renamed), Ok(()));
}

#[test]
fn what_the_leaders_can_heal_is_admitted() {
    assert_eq!(decision(|_| {}), Ok(()));
    assert_eq!(decision(|case| case.directory.clean_epoch = None), Ok(()));
    assert_eq!(decision(|case| case.directory.clean_epoch = Some(-1)), Ok(()));
    assert_eq!(decision(|case| case.cluster.brokers.clear()), Ok(()));
    assert_eq!(
        decision(|case| {
            case.cluster.has_acls = true;
            case.applicant.handles_acls = true;
        }),
        Ok(())
    );
    let new_disk = |case: &mut Case| {
        case.directory =
            DirectoryFacts { identity: None, kind: DirectoryKind::Unused, clean_epoch: None };
    };
    assert_eq!(decision(new_disk), Ok(()));
}
