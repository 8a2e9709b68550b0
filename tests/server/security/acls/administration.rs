//! ACLs are created, listed, deleted, kept and logged.

use kafka_protocol::messages::{DescribeAclsRequest, HeartbeatRequest};
use uringlog::format::acl::Operation::{All, Read, Write};

use super::*;
use crate::support::process::free_ports;
use crate::support::{batch, wait};

const INVALID_REQUEST: i16 = 42;
const POLICY_VIOLATION: i16 = 44;

/// The guest's resources, each with the number of its ACLs.
fn described(admin: &mut Client) -> Vec<String> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(of_guest().host_filter)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let resources = admin.call(&request, 3).resources;
    resources
        .iter()
        .map(|resource| format!("{} {}", resource.resource_name, resource.acls.len()))
        .collect()
}

fn many(count: usize) -> impl Iterator<Item = AclCreation> {
    (0..count).map(|number| allow(GUEST, (Read, Topic, &format!("t{number}"))))
}

#[test]
fn acls_are_made_once_deleted_by_match_and_survive_a_kill() {
    let (broker, mut admin) = locked();
    let read = |name| allow(GUEST, (Read, Topic, name));
    for _ in 0..2 {
        create(&mut admin, ["*", "or", "orders", "orders"].map(read));
        create(
            &mut admin,
            [read("o").with_resource_pattern_type(PREFIXED), allow(GUEST, (Write, Topic, "or"))],
        );
    }
    assert_eq!(described(&mut admin), ["* 1", "o 1", "or 2", "orders 1"]);
    let matching =
        of_guest().with_resource_name_filter(Some(text("orders"))).with_pattern_type_filter(2);
    assert_eq!(delete(&mut admin, matching), (0, 3));
    assert_eq!(described(&mut broker.kill().start().connect()), ["or 2"]);
}

#[test]
fn what_is_invalid_or_too_much_is_refused() {
    let (_broker, mut admin) = locked();
    let good = || allow(GUEST, (Read, Group, "g"));
    for bad in [
        good().with_resource_type(ANY),
        good().with_resource_type(Cluster.code()),
        good().with_resource_name(text("")),
        good().with_resource_pattern_type(2),
        good().with_principal(text("alice")),
        good().with_operation(99),
        good().with_permission_type(ANY),
    ] {
        assert_eq!(try_create(&mut admin, [bad, good()]), [INVALID_REQUEST, 0]);
    }
    assert_eq!(delete(&mut admin, of_guest().with_operation(0)), (INVALID_REQUEST, 0));
    assert_eq!(try_create(&mut admin, many(10_001)), [POLICY_VIOLATION; 10_001]);
    let long = many(300).map(|acl| acl.with_host(text(&"h".repeat(30_000))));
    assert_eq!(try_create(&mut admin, long), [POLICY_VIOLATION; 300]);
    assert_eq!(described(&mut admin), ["g 1"]);
    create(&mut admin, many(10_000));
    assert_eq!(delete(&mut admin, of_guest()), (INVALID_REQUEST, 0));
    assert_eq!(delete(&mut admin, of_guest().with_resource_type_filter(Topic.code())), (0, 10_000));
}

#[test]
fn a_server_that_starts_allows_nothing_before_it_has_its_acls() {
    let (broker, mut admin) = locked();
    admin.create("t", 1, &[]);
    // So that loading them takes a while.
    create(&mut admin, many(5_000));
    let port = free_ports(2);
    let _broker = broker.kill().spawn(port);
    wait::for_some("it listens", || Client::try_open(port).ok());
    let mut asking = Client::open_from(GUEST, port);
    let mut writing = Client::open_from(GUEST, port);
    asking
        .post(&CreateAclsRequest::default().with_creations(everything(GUEST).into()), 3)
        .expect("sent");
    let mut write = || writing.produce("t", 0, batch::of(&["a"])).error_code;
    assert_eq!(
        wait::for_some("it leads", || Some(write()).filter(|code| *code != 6)),
        TOPIC_DENIED
    );
    let response = asking.collect::<CreateAclsRequest>(3).expect("it is answered");
    assert_eq!(response.results[0].error_code, CLUSTER_DENIED);
}

#[test]
fn only_a_super_user_or_no_authorizer_gets_past_a_deny() {
    let plain = Launch::new("uring");
    let broker = authorizing(plain.clone()).set("super.users=User:a; User:ANONYMOUS").start();
    create(&mut broker.connect(), [deny(GUEST, (All, Topic, "*"))]);
    guest(&broker).create("t", 1, &[]);
    guest(&broker).accepted("t", 0, batch::of(&["a"]));
    broker.stop();
    let broker = plain.clone().with(&["--allow-less-security"]).start();
    wait::until("it says so", || broker.output().contains("ACLs (1) are not enforced"));
    guest(&broker).accepted("t", 0, batch::of(&["a"]));
    broker.stop();
    let broker = authorizing(plain).set("super.users=User:anonymous").start();
    assert_eq!(guest(&broker).produce("t", 0, batch::of(&["a"])).error_code, TOPIC_DENIED);
}

#[test]
fn settings_that_would_not_lock_or_would_lock_out_are_refused() {
    let plain = Launch::new("uring");
    let checked = authorizing(Launch::new("uring"));
    for (launch, setting, remedy) in [
        (&plain, "super.users=User:a", "every client may do anything"),
        (&plain, "allow.everyone.if.no.acl.found=false", "every client may do anything"),
        (&plain, "authorizer.class.name=kafka.security.authorizer.AclAuthorizer", "Standard"),
        (&checked, "super.users=CN=admin", "User:NAME"),
        (&checked, "super.users=User:a,User:b", "semicolons"),
    ] {
        let said = launch.clone().set(setting).refusal();
        assert!(said.contains(remedy), "{said}");
    }
}

#[test]
fn the_audit_log_has_kafkas_lines_and_is_not_flooded() {
    let (broker, _) = locked();
    let mut guest = guest(&broker);
    let began = std::time::Instant::now();
    for _ in 0..500 {
        assert_eq!(guest.fetch("t", 0, 0, 1).error_code, TOPIC_DENIED);
    }
    let seconds = usize::try_from(began.elapsed().as_secs()).expect("few");
    guest.call(&HeartbeatRequest::default().with_group_id(text("g\n\x1b[2J host = x").into()), 4);
    let counted = ["\nuringlog_acls 4\n", "\nuringlog_authorization_denials_total 501\n"];
    wait::until("all count", || counted.iter().all(|line| broker.get("/metrics").contains(line)));
    let output = broker.stop().0.output;
    let line = "Principal = User:ANONYMOUS is Denied operation = READ from host = 127.0.0.2 on \
                resource = Topic:LITERAL:t for request = Fetch with resourceRefCount = 1 based on \
                rule DefaultDeny\n";
    assert!((1..=seconds + 2).contains(&output.matches(line).count()), "{output}");
    assert!(output.contains(r"Group:LITERAL:g\n\u{1b}[2J host \= x for request"), "{output}");
    assert_eq!(output.matches("from host = 127.0.0.1 created StandardAcl[").count(), 4);
    assert!(!output.contains("is Allowed"), "{output}");
}
