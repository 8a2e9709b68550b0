//! Which values are in force under a budget, and what the server says about them.

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use serde_json::Value;

use super::MIB;
use crate::support::batch::large;
use crate::support::cgroup::Cgroup;
use crate::support::client::{Outcome, PRODUCE, encode, produce_request, text};
use crate::support::process::{Broker, Launch};
use crate::support::wait;

const BROKER_RESOURCE: i8 = 4;
const REQUEST: &str = "socket.request.max.bytes";
const CLEANER: &str = "log.cleaner.dedupe.buffer.size";
const BUDGET: &str = "uringlog.memory.bytes.max";

fn described(broker: &Broker, name: &str) -> usize {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER_RESOURCE)
        .with_resource_name(text("1"))
        .with_configuration_keys(Some(vec![text(name)]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = broker.connect().call(&request, 4);
    let value = response.results[0].configs[0].value.as_ref().expect("it has a value");
    value.parse().expect("it is a number")
}

fn output_of(launch: &Launch, arguments: &[&str]) -> String {
    let output = launch.command(arguments).output().expect("it runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn the_limits_follow_the_cgroup_and_are_shown_and_obeyed() {
    let Some(cgroup) = Cgroup::limited(128) else { return };
    let launch = cgroup.around(Launch::new("auto"));
    let broker = launch.start();
    let said = "128 MiB (the cgroup's limit); the largest request is 5 MiB";
    assert!(broker.output().contains(said), "{}", broker.output());
    assert!(!broker.output().contains("may kill"), "{}", broker.output());
    let place = launch.place().to_str().expect("it is text");
    let one_shard = launch.clone().wrapped(["env", "URINGLOG_SHARDS=1"]);
    assert!(output_of(&one_shard, &["doctor", "--dir", place]).contains(said));
    let checked = output_of(&launch, &["config", "check", "--json", "--set", "shards=1"]);
    let checked: Value = serde_json::from_str(&checked).expect(&checked);
    for (name, value) in [
        (BUDGET, 128 * MIB),
        (REQUEST, 5 * MIB),
        (CLEANER, 15 * MIB / 2),
        ("uringlog.write.cache.bytes.max", 10 * MIB),
        ("uringlog.rest.body.bytes.max", 15 * MIB / 4),
        ("max.connections", 2048),
    ] {
        assert_eq!(described(&broker, name), value, "{name}");
        assert_eq!(checked["memory_defaults"][name], value.to_string(), "{name}");
    }
    assert_eq!(broker.gauge("memory_budget_bytes"), 128 << 20);

    let mut client = broker.connect();
    client.create("topic", 1, &[("max.message.bytes", "20000000")]);
    client.accepted("topic", 0, large(1, 5_000_000));
    let request = produce_request("topic", 0, large(1, 5 * MIB).into(), -1);
    assert_eq!(client.outcome(&encode(&request, PRODUCE, 1)), Outcome::Closed);
}

#[test]
fn one_setting_stands_in_for_the_cgroup_or_turns_the_budget_off() {
    let launch = |bytes: usize| Launch::new("auto").shards(2).set(&format!("{BUDGET}={bytes}"));
    let broker = launch(256 * MIB).start();
    assert_eq!(
        (described(&broker, REQUEST), described(&broker, CLEANER)),
        (43 * MIB / 8, 129 * MIB / 8)
    );
    assert!(launch(256).refusal().contains("write a number of bytes"));

    let Some(cgroup) = Cgroup::limited(128) else { return };
    let broker = cgroup.around(launch(0)).start();
    assert_eq!((described(&broker, REQUEST), described(&broker, CLEANER)), (100 * MIB, 128 * MIB));
    let broker = cgroup.around(launch(256 * MIB)).start();
    assert!(broker.output().contains("more than the cgroup's limit of 128 MiB"));
}

#[test]
fn given_settings_are_obeyed_and_named_if_they_exceed_the_limit() {
    let Some(cgroup) = Cgroup::limited(128) else { return };
    let launch = cgroup.around(Launch::new("auto"));
    let modest = launch.clone().set("uringlog.frames.bytes.max=4194304");
    let broker = modest.set(&format!("{CLEANER}={}", 20 * MIB)).start();
    assert_eq!((described(&broker, REQUEST), described(&broker, CLEANER)), (4 * MIB, 20 * MIB));
    assert!(!broker.stop().0.output.contains("add up to"));

    // Kafka's own server.properties has this line.
    let broker = launch.set(&format!("{REQUEST}=104857600")).start();
    let warning = "add up to 189.7 MiB of memory, more than the limit of 128 MiB";
    assert!(broker.output().contains(warning), "{}", broker.output());
    assert!(broker.output().contains("these: socket.request.max.bytes (100 MiB)"));
    assert_eq!(described(&broker, "uringlog.frames.bytes.max"), 5 * MIB);
    let mut client = broker.connect();
    client.create("topic", 1, &[("max.message.bytes", "30000000")]);
    assert_eq!(client.accepted("topic", 0, large(1, 20 * MIB)), 0);
}

#[test]
fn a_topic_whose_batches_may_exceed_the_largest_request_is_named() {
    let broker = Launch::new("auto").set(&format!("{BUDGET}={}", 128 * MIB)).start();
    broker.connect().create("fitting", 1, &[("max.message.bytes", "5000000")]);
    broker.connect().create("videos", 1, &[("max.message.bytes", "20000000")]);
    let said = "max.message.bytes of topic videos and of 0 more is above the largest request";
    wait::until("the topic is named", || broker.output().contains(said));
    assert!(!broker.output().contains("of topic fitting"), "{}", broker.output());
}

#[test]
fn slow_senders_that_hold_the_budget_hold_no_small_request_up() {
    let broker = Launch::new("auto").set(&format!("{BUDGET}={}", 64 * MIB)).start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    let request = encode(&produce_request("topic", 0, large(1, 1_000_000).into(), -1), PRODUCE, 1);
    let mut senders = Vec::from_iter((0..8).map(|_| broker.connect()));
    for sender in &mut senders {
        sender.send(&request[..1_000]).expect("the server reads");
    }
    wait::until("senders have waited for memory", || 0 < broker.count("memory_spills"));
    assert_eq!(client.accepted("topic", 0, large(2, 2_000)), 0);
    // Closing the stalled senders would have freed the budget too.
    assert_eq!(broker.count("connections_closed"), broker.count("connections_opened") - 9);
}
