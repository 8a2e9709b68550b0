//! The forwarder's settings, from each source.

use std::io::Write;

use super::forward_settings::{FORWARD, HUB_SECURITY};
use super::*;
use crate::format::batch::Codec;

const HUB: &str = "forward=hub:9092";
const MIB: usize = 1 << 20;

/// Reviews a file and variables. In both, `~` stands for the forwarder's prefix.
fn review(text: &str, variables: &[(&str, &str)]) -> Review {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(text.replace('~', "uringlog.forward.").as_bytes()).expect("it is written");
    let environment = variables
        .iter()
        .map(|(name, value)| (name.replace('~', "URINGLOG_FORWARD_"), value.into()))
        .collect();
    let file = Some(file.path().to_owned());
    ServerConfig::review(&Sources { file, environment, ..Sources::default() })
}

fn set(pairs: &[&str]) -> Review {
    let set = pairs.iter().map(|pair| pair.replace('~', "uringlog.forward.")).collect();
    ServerConfig::review(&Sources { set, ..Sources::default() })
}

fn forward(review: Review) -> ForwardConfig {
    let (config, _) = review.accepted().expect("the settings are valid");
    config.forward.expect("there is a hub")
}

fn refusal(review: Review) -> String {
    review.accepted().expect_err("the settings are refused").to_string()
}

#[test]
fn a_hub_is_all_that_it_takes() {
    let flags = vec![("--forward", "hub:9092, [::1]:1,9093".to_owned())];
    let found = forward(ServerConfig::review(&Sources { flags, ..Sources::default() }));
    let expected = ForwardConfig {
        bootstrap: ["hub:9092", "[::1]:1", "127.0.0.1:9093"].map(str::to_owned).to_vec(),
        topics: ForwardedTopics {
            included: TopicPatterns::new([".*"]).expect("it is valid"),
            excluded: TopicPatterns::default(),
        },
        topic_prefix: String::new(),
        unprefixed: TopicPatterns::default(),
        client_id: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        origin_header: None,
        security: HubSecurity::default(),
        codec: Codec::Gzip,
        linger: Duration::from_secs(1),
        request_bytes_max: MIB,
        is_idempotent: true,
        skips_refused: false,
        memory_bytes: 32 * MIB,
    };
    assert_eq!(found, expected);
    assert_eq!(ServerConfig::defaults().forward, None);
    assert_eq!(set(&["~bootstrap.servers="]).accepted().expect("valid").0.forward, None);
}

#[test]
fn toml_properties_and_variables_say_the_same() {
    let pairs = [
        ("bootstrap.servers", "a:1,b:2"),
        ("topics", "events,alarms-.*"),
        ("topics.exclude", "alarms-[0-9]{1,3}"),
        ("topic.prefix", "edge."),
        ("unprefixed.topics", "ev.{1,4}"),
        ("client.id", "edge-7"),
        ("origin.header", "origin"),
        ("compression.type", "lz4"),
        ("linger.ms", "2s"),
        ("max.request.size", "64KiB"),
        ("enable.idempotence", "false"),
        ("errors.tolerance", "all"),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", "edge"),
        ("sasl.password", "hunter2"),
    ];
    let properties = pairs.map(|(name, value)| format!("~{name}={value}\n")).concat();
    let found = forward(review(&properties, &[]));
    assert_eq!(found.bootstrap, ["a:1", "b:2"]);
    assert_eq!(found.topics.to_string(), "events,alarms-.* except alarms-[0-9]{1,3}");
    assert_eq!(
        ["events", "alarms-a"].map(|name| found.hub_name(name)),
        ["events", "edge.alarms-a"]
    );
    assert_eq!((found.topic_prefix.as_str(), found.client_id.as_str()), ("edge.", "edge-7"));
    assert_eq!((found.origin_header.as_deref(), found.codec), (Some("origin"), Codec::Lz4));
    assert_eq!((found.linger, found.request_bytes_max), (Duration::from_secs(2), 64 << 10));
    assert_eq!((found.is_idempotent, found.skips_refused), (false, true));
    assert_eq!(format!("{:?}", found.security.load().expect("it loads")), "SASL_PLAINTEXT");

    let table = pairs.map(|(name, value)| format!("{name} = {value:?}\n")).concat();
    assert_eq!(forward(review(&format!("[uringlog.forward]\n{table}"), &[])), found);

    let names = pairs.map(|(name, _)| format!("~{}", name.replace('.', "_").to_uppercase()));
    let variables: Vec<_> =
        names.iter().zip(pairs).map(|(name, (_, value))| (name.as_str(), value)).collect();
    assert_eq!(forward(review("", &variables)), found);

    let provider = "config.providers=env\nconfig.providers.env.class=EnvVarConfigProvider\n";
    let provided = provider.to_owned() + &properties.replace("hunter2", "${env:SECRET}");
    assert_eq!(forward(review(&provided, &[("SECRET", "hunter2")])), found);
}

#[test]
fn the_hub_may_have_the_name_of_its_option() {
    let file = "uringlog.forward = \"a:1\"\n~topics = [\"b\", \"c\"]\n";
    assert_eq!(forward(review(file, &[])).topics.texts(), ["b", "c"]);
    assert_eq!(forward(review(file, &[("URINGLOG_FORWARD", "b:2")])).bootstrap, ["b:2"]);
}

#[test]
fn toml_takes_the_exclude_list_beside_the_topics() {
    let tables = [("", "~"), ("[uringlog]", "forward."), ("[uringlog.forward]", "")];
    for (header, prefix) in tables {
        for (topics, exclude) in [("\"a,b\"", "'c'"), ("[\n\"a\",\n\"b\",\n]", "[\"c\"] # why")] {
            let topics = format!("{prefix}topics = {topics}");
            let exclude = format!("  {prefix}topics.exclude={exclude}");
            for lines in [format!("{topics}\n{exclude}"), format!("{exclude}\r\n{topics}")] {
                // These numbers look like the bare words of a file with properties.
                let numbers = "log.roll.ms = 1_000\nlog.retention.ms = 1_000_000\n\
                               num.partitions = 0x1\nlog.retention.bytes = 1_000_000_000";
                let file = format!("{numbers}\n{header}\n{lines}\n");
                let found = forward(review(&file, &[("URINGLOG_FORWARD", "a:1")]));
                assert_eq!(found.topics.to_string(), "a,b except c", "{file}");
            }
        }
    }
}

#[test]
fn bad_values_are_refused() {
    for (pairs, cause) in [
        (["forward=hub", ""], "write HOST:PORT"),
        (["forward=hub:0", ""], "no client can connect"),
        (["forward=0.0.0.0:9092", ""], "no client can connect"),
        ([HUB, "~topics="], "it is empty"),
        ([HUB, "~topics=a,*"], "no valid pattern"),
        ([HUB, "~topics=sensors/#"], "can match no topic"),
        ([HUB, "~topics=.*,!cmd"], "without ! in uringlog.forward.topics.exclude"),
        ([HUB, "~topics.exclude=a;b"], "can match no topic"),
        (["~topics.exclude=a;b", ""], "can match no topic"),
        ([HUB, "~unprefixed.topics=a b"], "can match no topic"),
        ([HUB, "~topic.prefix=edge/"], "no valid topic name"),
        ([HUB, &format!("~topic.prefix={}", "a".repeat(249))], "no valid topic name"),
        ([HUB, &format!("~client.id={}", "a".repeat(256))], "at most 255"),
        ([HUB, "~compression.type=producer"], "must be one of"),
        ([HUB, "~errors.tolerance=some"], "must be one of"),
        ([HUB, "~linger.ms=-1"], "at least 0"),
        ([HUB, "~sasl.mechanizm=PLAIN"], "did you mean uringlog.forward.sasl.mechanism?"),
        ([HUB, "~sasl.login.callback.handler.class=com.example.Login"], "unknown setting"),
        ([HUB, "join=controller:9093"], "a cluster's member does not forward"),
    ] {
        let pairs: Vec<_> = pairs.into_iter().filter(|pair| !pair.is_empty()).collect();
        let text = refusal(set(&pairs));
        assert!(text.contains(cause), "{pairs:?}: {text}");
    }
}

#[test]
fn security_that_cannot_be_loaded_names_its_setting() {
    for (lines, cause) in [
        ("~sasl.mechanism=PLAIN", ":1: uringlog.forward.security.protocol: set it"),
        ("~security.protocol=TLS", ":2: uringlog.forward.security.protocol: set it"),
        ("~security.protocol=SASL_PLAINTEXT", "uringlog.forward.sasl.mechanism: set it"),
        (
            "~security.protocol=SSL\n~ssl.truststore.location=/absent.pem",
            ":3: uringlog.forward.ssl.truststore.location: ",
        ),
        (
            "~security.protocol=SASL_PLAINTEXT\n~sasl.jaas.config=M required password=\"hunter2",
            ":3: uringlog.forward.sasl.jaas.config: ",
        ),
    ] {
        let (config, _) = review(&format!("{HUB}\n{lines}"), &[]).accepted().expect("valid");
        let text = config.check_hub_security().expect_err(lines).to_string();
        assert!(text.contains(cause), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[test]
fn settings_without_an_effect_are_named() {
    let warnings = |pairs: &[&str]| set(pairs).accepted().expect("valid").1.warnings.join("\n");
    assert!(warnings(&["~topics=a"]).contains("topics has no effect without a hub"));
    assert!(warnings(&[HUB, "~unprefixed.topics=a"]).contains("without uringlog.forward.topic."));
    let plain = "~security.protocol=PLAINTEXT";
    assert!(warnings(&[HUB, plain, "~ssl.ca.location=a"]).contains("without the protocol SSL"));
    assert!(warnings(&[HUB, plain, "~sasl.username=a"]).contains("without the protocol SASL"));
    assert_eq!(warnings(&[HUB, plain, "~topics=a"]), "");
    let (_, notes) = set(&[HUB, "~ssl.truststore.type=PEM"]).accepted().expect("valid");
    assert_eq!(notes.ignored.len(), 1);
}

#[test]
fn secrets_are_no_arguments_and_are_never_shown() {
    let names = HUB_SECURITY.iter().map(|setting| setting.name);
    let secrets: Vec<_> = names.filter(|name| is_secret(name)).collect();
    assert_eq!(secrets.len(), 8);
    for name in secrets {
        let pair = format!("{name}=password=hunter2");
        let text = refusal(set(&[HUB, &pair]));
        assert!(text.contains("all users of the host see arguments"), "{text}");
        assert!(!text.contains("hunter2"), "{text}");

        let (config, notes) = review(&format!("{HUB}\n{pair}"), &[]).accepted().expect("valid");
        let given: Vec<_> = config.given().collect();
        let shown =
            format!("{given:?} {:?} {:?} {notes:?}", describe_server(&config), config.forward);
        assert!(!shown.contains("hunter2"), "{name}");
    }

    let Review { config, faults, .. } = set(&["forward=edge:hunter2@hub:9092"]);
    assert_eq!(faults.len(), 1);
    assert!(!format!("{faults:?} {:?}", config.given().collect::<Vec<_>>()).contains("hunter2"));
}

#[test]
fn no_setting_can_be_changed_at_run_time() {
    let (config, _) = set(&[HUB]).accepted().expect("valid");
    for setting in FORWARD.iter().chain(HUB_SECURITY) {
        let change = BTreeMap::from([(setting.name.to_owned(), "1".to_owned())]);
        let outcome = validate_dynamic(&config, &BTreeMap::new(), &change);
        assert_eq!(outcome, Err(DynamicError::Fixed(setting.name)));
        let stored = config.changed(&change, &change);
        assert_eq!(stored.value(setting.name), config.value(setting.name));
    }
}

#[test]
fn the_buffers_count_against_the_budget_only_with_a_hub() {
    let fitted = |pairs: &[&str], mebibytes: u64, shards| {
        let (mut config, _) = set(pairs).accepted().expect("valid");
        config.fit_memory(Some(ByteCount(mebibytes << 20)), shards);
        config
    };
    let memory = |config: ServerConfig| config.forward.expect("there is a hub").memory_bytes;
    let small = fitted(&[HUB, "remote=s3://bucket/prefix", "rest=0"], 128, 2);
    assert_eq!(small.memory_warnings(), [""; 0]);
    assert_eq!(memory(small), 8 * MIB);
    assert_eq!(memory(fitted(&[HUB], 128, 1)), 8 * MIB);
    assert_eq!(memory(fitted(&[HUB], 4096, 2)), 32 * MIB);
    assert!(fitted(&[HUB], 128, 1).request_bytes_max < fitted(&[], 128, 1).request_bytes_max);
}
