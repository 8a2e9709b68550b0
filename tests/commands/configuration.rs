//! `uringlog config check`: files and variables as operators have them.
//!
//! The files in `properties/` are written after what such installations are known to hold. In them
//! `#> refused` stands above each line that must be, and `#> gives` names a value that must result.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use uringlog::config::{ServerConfig, describe_server};

use crate::serving::{command, said};

/// The report on a file, with these options and variables (`NAME=VALUE`, apart by blanks).
fn report(file: &[u8], options: &str, variables: &str) -> Value {
    let mut command = command(&format!("config check /dev/stdin --json {options}"), "");
    command.env_clear().envs(variables.split_whitespace().filter_map(|pair| pair.split_once('=')));
    let told = said(command, file);
    let report: Value = serde_json::from_str(&told.out).expect(&told.err);
    assert_eq!(told.code, Some(i32::from(report["ok"] == false)));
    report
}

#[test]
fn files_from_the_field_are_judged_line_by_line_however_they_were_saved() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/commands/properties");
    let files: Vec<_> = fs::read_dir(folder).expect("it is there").flatten().collect();
    assert!(files.len() >= 30);
    for file in files {
        let text = fs::read_to_string(file.path()).expect("text");
        let found = report(text.as_bytes(), "", "");
        let marks = (2..).zip(text.lines()).filter(|(_, line)| *line == "#> refused");
        let errors = found["errors"].as_array().expect("a list").iter();
        let refused: Value = errors.map(|error| error["line"].clone()).collect();
        assert_eq!(refused, marks.map(|(next, _)| next).collect::<Value>(), "{file:?} {found:#}");
        for pair in text.lines().filter_map(|line| line.strip_prefix("#> gives ")) {
            let (name, value) = pair.split_once('=').expect(pair);
            assert_eq!(found["settings"][name], value, "{file:?} {name}");
        }
        assert!(!found.to_string().contains("hunter2"), "{file:?} shows a password");
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let latin1 = text.replace('\n', "\r").chars().flat_map(u8::try_from).collect();
        for bytes in [windows.into_bytes(), utf16, latin1] {
            assert_eq!(report(&bytes, "", ""), found, "{file:?}");
        }
    }
}

#[test]
fn what_is_neither_format_is_refused() {
    for (file, cause) in [
        ("log.dirs = \"/a\"\ncompression.type = zstd\n", "TOML"),
        ("log.dirs = \"/a\n", "TOML"),
        ("{\"node.id\": 1}", "not NAME=VALUE"),
        ("kafka:\n  node.id: 1\n", "unknown setting kafka"),
        ("log4j.rootLogger=INFO, stdout\n", "unknown setting log4j"),
        ("site.owner = \"me\"\nnode.id = 1\n", "unknown setting site.owner"),
        ("node.id=1\nbroker.id=2\n", "node.id is"),
        ("durability = \"fast\"", "device or page-cache"),
        ("\0\0", "not text"),
        (&"a=b\n".repeat(2001), "more than 2000"),
    ] {
        let errors = report(file.as_bytes(), "", "")["errors"].to_string();
        assert!(errors.contains(cause), "{file}: {errors}");
    }
}

#[test]
fn a_slip_neither_shows_a_secret_nor_drops_a_lock_in_silence() {
    let acls = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for (lines, kind, cause) in [
        ("ssl.key.password=\nhunter2", "errors", "secret above"),
        ("ssl.key.password=\nmy.hunter2", "errors", "secret above"),
        ("sasl.jaas.config=M required\n a=\"b\"\n user_a=\"hunter2\";", "errors", "secret above"),
        ("log.dirs=/a\\\nssl.key.password=hunter2", "errors", "backslash"),
        (&format!("num.io.threads=8\\\n{acls}"), "errors", "backslash"),
        ("ssl.key.location=-----BEGIN PRIVATE KEY----- hunter2", "errors", "PEM text"),
        ("ssl.client.authentication=REQUIRED", "errors", "write ssl.client.auth"),
        ("sasl.oauthbearer.issuer=a", "warnings", "sasl.oauthbearer.expected.issuer?"),
        (&format!("{acls}\nsuper.users=User:CN=a, OU=b"), "warnings", "blanks count"),
    ] {
        let found = report(format!("host.name=localhost\n{lines}").as_bytes(), "", "");
        assert!(found[kind].to_string().contains(cause), "{lines}: {found:#}");
        assert!(!found.to_string().contains("hunter2"), "{found:#}");
    }
}

#[test]
fn placeholders_are_filled_by_kafkas_providers_or_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("one"), "\u{feff}7\r\n").expect("written");
    fs::write(folder.path().join("all"), "n=1\r\nN=8\r\n").expect("written");
    let at = folder.path().display();
    let package = "org.apache.kafka.common.config.provider";
    let check = |line: &str| {
        let file = format!(
            "config.providers=e, f,d,vault
             config.providers.e.class={package}.EnvVarConfigProvider
             config.providers.e.param.allowlist.pattern=MY_.*
             config.providers.f.class={package}.FileConfigProvider
             config.providers.d.class={package}.DirectoryConfigProvider
             config.providers.d.param.allowed.paths={at}/one
             config.providers.vault.class=my.Vault
             broker.rack=${{vault:ignored}}
             ssl.key.password=${{e:MY_SECRET}}
             {line}"
        );
        report(file.as_bytes(), "", "MY_HOST=localhost MY_SECRET=hunter2${e:x} OTHER=1")
    };
    let found =
        check(&format!("listeners=PLAINTEXT://${{e:MY_HOST}}:${{d:{at}:one}}${{f:{at}/all:N}}9"));
    assert_eq!((&found["errors"], &found["warnings"]), (&json!([]), &json!([])));
    assert_eq!(found["listeners"][0]["address"], "localhost:789");
    assert!(!found.to_string().contains("hunter2"));
    for (placeholder, cause) in [
        ("e:MY_NONE", "not set"),
        ("e:OTHER", "allowlist.pattern"),
        (&format!("f:{at}/all:x"), "no such key"),
        (&format!("f:{at}:x"), "no regular file"),
        (&format!("d:{at}:all"), "allowed.paths"),
        ("vault:a:b", "plugins"),
        ("env:OTHER", "name env in config.providers"),
        ("OTHER", "names none"),
    ] {
        for name in ["node.id", "ssl.keystore.password"] {
            let errors = check(&format!("{name}=${{{placeholder}}}"))["errors"].to_string();
            assert!(errors.contains(cause), "{name} {placeholder}: {errors}");
        }
    }
    assert_eq!(report(b"ssl.key.password = '${env:A}'", "", "A=1")["ok"], false);
}

#[test]
fn each_source_beats_the_one_before() {
    let kafkas = "KAFKA_LISTENERS=PLAINTEXT://k:2";
    let own = "URINGLOG_LISTEN=u:3";
    let both = format!("{kafkas} {own}");
    for file in
        ["listeners=PLAINTEXT://f:1", "uringlog.listen = 'f:1'", "\u{feff}listen = 'f:1'\r\n"]
    {
        for (options, variables, expected) in [
            ("", "URINGLOG_LISTEN= URINGLOG_PORT=tcp://s:1", "f:1"),
            ("", kafkas, "f:1"),
            ("--kafka-env", kafkas, "k:2"),
            ("--kafka-env", &both, "u:3"),
            ("--kafka-env --set listeners=PLAINTEXT://s:4", &both, "s:4"),
        ] {
            let found = report(file.as_bytes(), options, variables);
            assert_eq!(found["errors"], json!([]));
            assert_eq!(found["settings"]["uringlog.listen"], expected, "{options} {variables}");
        }
    }
    let warnings = report(b"", "", "KAFKA_NODE_ID=2 URINGLOG_SHARD=2")["warnings"].to_string();
    assert!(
        warnings.contains("--kafka-env") && warnings.contains("URINGLOG_SHARDS?"),
        "{warnings}"
    );
}

#[test]
fn variables_of_container_images_are_read() {
    let variables = "URINGLOG_KAFKA_ENV=1 KAFKA_LOG_RETENTION_HOURS=24 KAFKA_CFG_NODE_ID=0 \
                     KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:19092 KAFKA_HEAP_OPTS=-Xmx1g \
                     KAFKA_PORT=tcp://s:1 KAFKA_PORT_9092_TCP_PORT=9092 KAFKA_JMX_PORT=1";
    let found = report(b"", "", variables);
    let expected = json!({
        "log.retention.hours": "24", "node.id": "0",
        "uringlog.listen": "0.0.0.0:19092", "uringlog.advertise": "kafka:19092",
    });
    let open = "whoever reaches 0.0.0.0:19092 can read, write and delete everything; keep it \
                behind a firewall, or lock it with listeners=SASL_SSL://HOST:PORT \
                (docs/security.md)";
    assert_eq!((&found["settings"], &found["warnings"]), (&expected, &json!([open])));
    let locked = report(b"", "--kafka-env", "KAFKA_LISTENER_NAME_A__B_X___1_SASL_JAAS_CONFIG=x");
    assert!(locked.to_string().contains("listener.name.a_b.x-1.sasl.jaas.config is refused"));
}

#[test]
fn the_file_to_copy_shows_real_settings_and_their_defaults() {
    let text = include_str!("../../packaging/uringlog.toml");
    assert_eq!(report(text.as_bytes(), "", "")["ok"], true);
    let lines = text.lines().filter_map(|line| line.strip_prefix('#'));
    let lines: Vec<_> = lines.filter(|line| line.starts_with(char::is_alphabetic)).collect();
    assert!(lines.len() > 10);
    assert_eq!(report(lines.join("\n").as_bytes(), "", "")["errors"], json!([]));
    let defaults = describe_server(&ServerConfig::defaults());
    for line in lines {
        let found = report(line.as_bytes(), "", "");
        let (name, value) =
            found["settings"].as_object().and_then(|settings| settings.iter().next()).expect(line);
        let default =
            defaults.iter().find(|setting| setting.name == name).expect(line).value.as_deref();
        let shown = if line.ends_with("# example") { None } else { value.as_str() };
        assert_eq!(default, shown, "{line}");
    }
}
