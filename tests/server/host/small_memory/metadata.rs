//! Configs, ACLs, quotas and users that grow until they are refused, and too many partitions.

use bytes::Bytes;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    IncrementalAlterConfigsRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::{advised_budget, grow_until_refused, name, problems};
use crate::size::sized;
use crate::support::cgroup::Cgroup;
use crate::support::client::{Client, text};
use crate::support::process::Launch;

const POLICY_VIOLATION: i16 = 44;

/// Fifty names that no other number has.
fn names(number: usize) -> impl Iterator<Item = StrBytes> {
    (50 * number..50 * (number + 1)).map(|number| text(&name(number, 240)))
}

fn worst(codes: impl Iterator<Item = i16>) -> i16 {
    codes.max().expect("each entry is answered")
}

fn add_acls(client: &mut Client, number: usize) -> i16 {
    let acl = |at| {
        AclCreation::default()
            .with_resource_type(2)
            .with_resource_name(text(&format!("topic-{number}-{at}")))
            .with_resource_pattern_type(3)
            .with_principal(text(&format!("User:{number}-{at}")))
            .with_host(text("*"))
            .with_operation(3)
            .with_permission_type(3)
    };
    let request = CreateAclsRequest::default().with_creations((0..500).map(acl).collect());
    client.call(&request, 2).results[0].error_code
}

fn add_users(client: &mut Client, number: usize) -> i16 {
    let user = ScramCredentialUpsertion::default()
        .with_mechanism(1)
        .with_iterations(4096)
        .with_salt(Bytes::from_static(b"salt"))
        .with_salted_password(Bytes::from_static(&[7; 32]));
    let users = names(number).map(|name| user.clone().with_name(name));
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(users.collect());
    worst(client.call(&request, 0).results.iter().map(|response| response.error_code))
}

fn add_quotas(client: &mut Client, number: usize) -> i16 {
    let entity = EntityData::default().with_entity_type(text("client-id"));
    let quota = OpData::default().with_key(text("producer_byte_rate")).with_value(1e6);
    let entries = names(number).map(|name| {
        let entity = entity.clone().with_entity_name(Some(name));
        EntryData::default().with_entity(vec![entity]).with_ops(vec![quota.clone()])
    });
    let request = AlterClientQuotasRequest::default().with_entries(entries.collect());
    worst(client.call(&request, 1).entries.iter().map(|response| response.error_code))
}

fn add_group_configs(client: &mut Client, number: usize) -> i16 {
    let config = AlterableConfig::default()
        .with_name(text("consumer.session.timeout.ms"))
        .with_value(Some(text("50000")));
    let resources = names(number).map(|name| {
        AlterConfigsResource::default()
            .with_resource_type(32)
            .with_resource_name(name)
            .with_configs(vec![config.clone()])
    });
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources.collect());
    worst(client.call(&request, 1).responses.iter().map(|response| response.error_code))
}

#[test]
fn metadata_is_refused_at_its_share_and_loads_again() {
    let kinds: [fn(&mut Client, usize) -> i16; 4] =
        [add_acls, add_users, add_quotas, add_group_configs];
    for add in kinds {
        let Some(cgroup) = Cgroup::limited(sized(64, 128)) else { return };
        let launch = Launch::new("auto")
            .set("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .set("super.users=User:ANONYMOUS");
        let broker = cgroup.around(launch).start();
        let mut client = broker.connect();
        let (added, code) = grow_until_refused(|number| add(&mut client, number));
        assert_eq!(code, POLICY_VIOLATION);
        assert!(10 < added, "{added}");
        assert!(problems(&broker).contains("memory for configs"), "{}", problems(&broker));
        assert_eq!(add(&mut client, 0), 0, "what exists can be set again");
        client.create("topic", 1, &[]);
        let broker = broker.kill().start();
        assert_eq!(add(&mut broker.connect(), added), POLICY_VIOLATION);
    }
}

/// The start only counts the directories, so empty ones stand in for partitions.
#[test]
fn a_directory_with_too_many_partitions_names_the_budget_that_it_needs() {
    let Some(cgroup) = Cgroup::limited(64) else { return };
    let (_, launch) = cgroup.around(Launch::new("auto")).start().stop();
    for number in 0..6000 {
        std::fs::create_dir(launch.place().join(format!("topic-{number}"))).expect("it is made");
    }
    let Err(stopped) = launch.try_start() else { panic!("the server has started") };
    assert_eq!(stopped.status.code(), Some(1), "{}", stopped.output);
    assert_eq!(advised_budget(&stopped.output), Some(128 << 20), "{}", stopped.output);
}
