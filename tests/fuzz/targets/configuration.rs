//! Settings from files, variables and administrators. They are only parsed: no broker starts with
//! them, and nothing is opened that they name.

use std::collections::BTreeMap;
use std::fs;

use uringlog::config::{self, HostPort, ServerConfig, Sources, TopicConfigs};

use super::dice::Dice;
use super::runner::Target;
use super::{mutate, scratch};
use crate::counting;

const TOML: &str = "node.id = 1\n\"log.dirs\" = ['data']\n[log]\nretention = { hours = 1_0 }\n\
                    preallocate = true\ncleaner.min.cleanable.ratio = 0.5\n";

#[test]
fn configuration_files() {
    let _alone = counting::alone();
    let directory = scratch();
    let folder = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/commands/properties"));
    let read = |entry: std::io::Result<fs::DirEntry>| fs::read(entry?.path());
    let mut samples =
        Vec::from_iter(folder.expect("there").map(|entry| read(entry).expect("readable")));
    samples.sort();
    Target { name: "configuration_files", slice: 400, long: 20_000, heap: 4 << 20 }.run(|case| {
        let dice = &mut case.dice;
        let mut text = if dice.one_in(4) { TOML.into() } else { dice.among(&samples).clone() };
        (0..1 + text.len() / 300).for_each(|_| mutate::text(dice, &mut text));
        if dice.one_in(20) {
            let marked = format!("\u{feff}{}", String::from_utf8_lossy(&text));
            text = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        }
        let path = directory.path().join(dice.word("a.properties|a.toml|a|a"));
        fs::write(&path, &text).expect("it is ours");
        let sources = Sources { file: Some(path.clone()), ..Sources::default() };
        case.execute(&text, |_| loads(&sources) | config::read_client_properties(&path).is_ok());
    });
}

#[test]
fn settings() {
    let _alone = counting::alone();
    let server = ServerConfig::defaults();
    let none = BTreeMap::new();
    let own = config::describe_server(&server);
    let topic = config::describe_topic(&server, &none);
    let group = config::describe_group(&server, &none);
    Target { name: "settings", slice: 2_000, long: 100_000, heap: 4 << 20 }.run(|case| {
        let way = case.dice.below(5);
        let known = [&topic, &group, &own][way.min(2)];
        let count = 1 + case.dice.below(2);
        let given = BTreeMap::from_iter((0..count).map(|_| setting(&mut case.dice, known)));
        let set = Vec::from_iter(given.iter().map(|(name, value)| format!("{name}={value}")));
        case.execute(set.join("\n").as_bytes(), |dice| match way {
            0 => {
                // A metadata log may hold what was never validated here.
                TopicConfigs::new(&server).resolve(&given);
                config::describe_topic(&server, &given);
                TopicConfigs::new(&server).validate(&given).is_ok()
            }
            1 => {
                config::describe_group(&server, &given);
                config::validate_group(&server, &BTreeMap::new(), &given).is_ok()
            }
            2 => {
                TopicConfigs::new(&server.changed(&given, &none)).resolve(&none);
                config::validate_dynamic(&server, &none, &given).is_ok()
            }
            3 => loads(&Sources { set, ..Sources::default() }),
            _ => {
                let prefix = dice.word("KAFKA_|KAFKA_CFG_|URINGLOG_");
                let variable =
                    |name: &str| format!("{prefix}{}", name.to_uppercase().replace('.', "_"));
                let environment =
                    given.iter().map(|pair| (variable(pair.0), pair.1.into())).collect();
                loads(&Sources { environment, reads_kafka_variables: true, ..Sources::default() })
            }
        });
    });
}

#[test]
fn addresses() {
    let _alone = counting::alone();
    Target { name: "addresses", slice: 4_000, long: 1_000_000, heap: super::runner::PARSER_HEAP }
        .run(|case| {
            let valid = case.dice.word("127.0.0.1:9092|[::1]:9092|broker.invalid:1|:9092");
            let parse = |text: &[u8]| String::from_utf8_lossy(text).parse::<HostPort>().is_ok();
            case.mutants(valid.as_bytes(), mutate::text, parse);
        });
}

fn setting(dice: &mut Dice, known: &[config::Described]) -> (String, String) {
    let setting = dice.among(known);
    let name = match dice.below(30) {
        0 => mutate::string(dice, setting.name),
        1 => format!("listener.name.{}.{}", mutate::string(dice, "plaintext"), setting.name),
        _ => setting.name.to_owned(),
    };
    match dice.one_in(3) {
        true => (
            name,
            mutate::string(dice, setting.value.as_deref().unwrap_or("A://a.invalid:1,B:SSL")),
        ),
        false => (name, mutate::decimal(dice)),
    }
}

fn loads(sources: &Sources) -> bool {
    let loaded = ServerConfig::load(sources).map_err(|error| error.to_string());
    loaded.map(|config| TopicConfigs::new(&config).resolve(&BTreeMap::new())).is_ok()
}
