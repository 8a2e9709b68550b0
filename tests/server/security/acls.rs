//! Authorization. All clients are `User:ANONYMOUS`, told apart by the loopback address that they
//! connect from; 127.0.0.1 is the administrator's.

mod administration;
mod clients;
mod every_api;
mod forwarder;

use std::net::Ipv4Addr;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest};
use uringlog::config::AuthorizerConfig;
use uringlog::format::acl::ResourceType::{Cluster, Group, Topic, TransactionalId};
use uringlog::format::acl::{ANY, CLUSTER_NAME, Operation, ResourceType};

use crate::support::client::{Client, text};
use crate::support::process::{Broker, Launch};

const ADMIN: Ipv4Addr = Ipv4Addr::LOCALHOST;
const GUEST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

const TOPIC_DENIED: i16 = 29;
const GROUP_DENIED: i16 = 30;
const CLUSTER_DENIED: i16 = 31;
const ID_DENIED: i16 = 53;

const PREFIXED: i8 = 4;

type Right<'a> = (Operation, ResourceType, &'a str);

/// With an authorizer, and open until there are ACLs.
pub fn authorizing(launch: Launch) -> Launch {
    launch
        .set(&format!("authorizer.class.name={}", AuthorizerConfig::CLASS))
        .set("allow.everyone.if.no.acl.found=true")
        .set("offsets.topic.num.partitions=2")
        .set("transaction.state.log.num.partitions=2")
        .set("group.initial.rebalance.delay.ms=0")
}

/// A server of two shards where only the administrator may do anything, and its connection.
fn locked() -> (Broker, Client) {
    let broker = authorizing(Launch::new("uring").shards(2)).start();
    let mut admin = broker.connect();
    create(&mut admin, everything(ADMIN));
    (broker, admin)
}

fn guest(broker: &Broker) -> Client {
    Client::open_from(GUEST, broker.port())
}

pub fn everything(host: Ipv4Addr) -> [AclCreation; 4] {
    [(Topic, "*"), (Group, "*"), (TransactionalId, "*"), (Cluster, CLUSTER_NAME)]
        .map(|(kind, name)| allow(host, (Operation::All, kind, name)))
}

fn allow(host: Ipv4Addr, (operation, kind, name): Right<'_>) -> AclCreation {
    AclCreation::default()
        .with_resource_type(kind.code())
        .with_resource_name(text(name))
        .with_principal(text("User:ANONYMOUS"))
        .with_host(text(&host.to_string()))
        .with_operation(operation.code())
        .with_permission_type(3)
}

pub fn deny(host: Ipv4Addr, right: Right<'_>) -> AclCreation {
    allow(host, right).with_permission_type(2)
}

fn try_create(admin: &mut Client, acls: impl IntoIterator<Item = AclCreation>) -> Vec<i16> {
    let request = CreateAclsRequest::default().with_creations(acls.into_iter().collect());
    admin.call(&request, 3).results.iter().map(|result| result.error_code).collect()
}

pub fn create(admin: &mut Client, acls: impl IntoIterator<Item = AclCreation>) {
    assert!(try_create(admin, acls).iter().all(|code| *code == 0));
}

fn of_guest() -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(Some(text(&GUEST.to_string())))
        .with_operation(ANY)
        .with_permission_type(ANY)
}

/// The error, and how many went.
fn delete(admin: &mut Client, filter: DeleteAclsFilter) -> (i16, usize) {
    let response = admin.call(&DeleteAclsRequest::default().with_filters(vec![filter]), 3);
    (response.filter_results[0].error_code, response.filter_results[0].matching_acls.len())
}
