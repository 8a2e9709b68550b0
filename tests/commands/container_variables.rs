//! `--kafka-env`: the variables of Apache's, Confluent's and Bitnami's images, as compose files
//! have them.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::serving::{PROGRAM, Serving, command, said};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// `variables` are `NAME=VALUE`, apart by `|`.
fn with_variables(line: &str, variables: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    let pairs = variables.split('|').filter_map(|pair| pair.trim_start().split_once('='));
    command.args(line.split(' ')).arg("--kafka-env").env_clear().envs(pairs);
    command
}

fn report(variables: &str) -> Value {
    let told = said(with_variables("config check --json", variables), b"");
    assert!(!told.out.contains("hunter2"), "{}", told.out);
    serde_json::from_str(&told.out).expect(&told.err)
}

#[track_caller]
fn check(variables: &str, kind: &str, cause: &str) {
    let found = report(variables);
    assert_eq!(found["ok"], kind != "errors", "{variables}: {found:#}");
    assert!(found[kind].to_string().contains(cause), "{variables}: {found:#}");
}

fn serve(data: &Path, variables: &str) -> Serving {
    let serve = with_variables(&format!("serve --dir {}", data.display()), variables);
    Serving::spawn(serve, tempfile::tempdir().expect("a folder"))
}

/// A command of this user; `None` when it fails.
fn run_as(server: &Serving, [mechanism, user, password]: [&str; 3], line: &str) -> Option<String> {
    let file = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.username={user}\n"
    );
    let mut command = command(&format!("{line} --command-config /dev/stdin"), &server.address);
    command.env("URINGLOG_SASL_PASSWORD", password);
    let told = said(command, file.as_bytes());
    (told.code == Some(0)).then_some(told.out)
}

fn gets_in(server: &Serving, login: [&str; 3]) -> bool {
    run_as(server, login, "topic list").is_some()
}

#[test]
fn values_have_javas_escapes() {
    let rules = r"KAFKA_SSL_PRINCIPAL_MAPPING_RULES=RULE:^CN=(\\w+)$/$1/,\
                  DEFAULT";
    let found = report(rules);
    assert_eq!(found["settings"]["ssl.principal.mapping.rules"], r"RULE:^CN=(\w+)$/$1/,DEFAULT");
    check("KAFKA_SSL_PRINCIPAL_MAPPING_RULES=RULE:a/b/,\nDEFAULT", "errors", "first line");
    check("KAFKA_NUM_PARTITIONS=2\nssl.client.auth=required", "errors", "first line");
    check(r"KAFKA_SSL_KEY_PASSWORD=hunter2\user", "errors", "four hex digits");
    for end in [" \\\n", "\n", " \\\r\n"] {
        let module = format!("{PLAIN} required{end}  user_a=\"hunter2\"{end}  user_b=\"b\";\n");
        for (start, listener) in [("KAFKA", "SASL__PLAINTEXT"), ("KAFKA_CFG", "SASL_PLAINTEXT")] {
            let variables = format!(
                "{start}_LISTENERS=SASL_PLAINTEXT://127.0.0.1:1|
                 {start}_SASL_ENABLED_MECHANISMS=PLAIN|
                 {start}_LISTENER_NAME_{listener}_PLAIN_SASL_JAAS_CONFIG={module}"
            );
            check(&variables, "settings", "listener.name.sasl_plaintext.plain.sasl.jaas.config");
        }
    }
}

#[test]
fn a_new_directory_gets_the_cluster_id_and_an_old_one_keeps_its_own() {
    for name in ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"] {
        assert_eq!(report(&format!("{name}=mine"))["settings"]["uringlog.cluster.id"], "mine");
    }
    check(&format!("CLUSTER_ID={}", "a".repeat(256)), "errors", "at most 255");
    let data = tempfile::tempdir().expect("a folder");
    for id in ["MDEyMzQ1Njc4OWFiY2RlZg", "another"] {
        let variables = format!("CLUSTER_ID={id}|KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:0");
        let server = serve(data.path(), &variables);
        assert_eq!(server.json("health")["cluster_id"], "MDEyMzQ1Njc4OWFiY2RlZg");
    }
}

#[test]
fn stores_are_found_where_the_scripts_look() {
    let secrets = "KAFKA_ADVERTISED_LISTENERS=SSL://localhost:1|KAFKA_SSL_KEYSTORE_LOCATION=/old|
                   KAFKA_SSL_KEYSTORE_FILENAME=k.jks|KAFKA_SSL_TRUSTSTORE_FILENAME=t.jks|
                   KAFKA_SSL_TRUSTSTORE_LOCATION=/narrow";
    let found = report(&format!("{secrets}|KAFKA_SSL_CLIENT_AUTH=required"));
    assert_eq!(found["settings"]["ssl.keystore.location"], "/etc/kafka/secrets/k.jks");
    assert_eq!(found["settings"]["ssl.truststore.location"], "/etc/kafka/secrets/t.jks");
    assert_eq!(report(secrets)["settings"]["ssl.truststore.location"], "/narrow");
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path().display();
    fs::write(folder.path().join("word"), "hunter2\r\n").expect("written");
    let found = report(&format!("{secrets}|KAFKA_SSL_KEY_CREDENTIALS={at}/word"));
    assert_eq!(found["settings"]["ssl.key.password"], "(hidden)");
    check(&format!("{secrets}|KAFKA_SSL_KEY_CREDENTIALS={at}/none"), "errors", "can't read");

    fs::create_dir(folder.path().join("certs")).expect("made");
    fs::write(folder.path().join("certs/kafka.truststore.pem"), "").expect("written");
    let bitnamis = format!(
        "KAFKA_CFG_LISTENERS=SSL://localhost:1|KAFKA_MOUNTED_CONF_DIR={at}|KAFKA_TLS_TYPE=PEM|
         KAFKA_CERTIFICATE_PASSWORD_FILE={at}/word"
    );
    let expected = json!({
        "ssl.client.auth": "required", "ssl.key.password": "(hidden)",
        "ssl.key.location": format!("{at}/certs/kafka.keystore.key"),
        "ssl.keystore.location": format!("{at}/certs/kafka.keystore.pem"),
        "ssl.truststore.location": format!("{at}/certs/kafka.truststore.pem"),
        "uringlog.listen": "localhost:1",
    });
    assert_eq!(report(&bitnamis)["settings"], expected);
    let more = "KAFKA_TLS_CLIENT_AUTH=none|KAFKA_TLS_SSL_CLIENT_AUTH=required";
    let found = report(&format!("{bitnamis}|{more}"));
    assert_eq!(found["settings"]["ssl.client.auth"], "none");
    assert_eq!(found["settings"]["listener.name.ssl.ssl.client.auth"], "required");
    check(&format!("{bitnamis}|KAFKA_TLS_OTHER_CLIENT_AUTH=required"), "errors", "TLS_OTHER");
    check(&format!("{bitnamis}|KAFKA_SSL_CLIENT_AUTH=none"), "errors", "doesn't read it");
    fs::write(folder.path().join("server.properties"), "").expect("written");
    check(&format!("{bitnamis}|URINGLOG_CONFIG={at}/server.properties"), "errors", "no variable");
}

#[test]
fn bitnamis_users_log_in_and_a_deleted_one_stays_deleted() {
    let variables = "KAFKA_CFG_LISTENERS=CLIENT://127.0.0.1:0|
                     KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_PLAINTEXT|
                     KAFKA_CLIENT_USERS=ada,bob|KAFKA_INTER_BROKER_PASSWORD=inner";
    check(&format!("{variables}|KAFKA_CLIENT_PASSWORDS=hunter2"), "errors", "has 2 entries");
    let variables = format!("{variables}|KAFKA_CLIENT_PASSWORDS=a\"\\1;b2");
    check(&variables.replace("_CFG", ""), "errors", "only Bitnami's image");
    check(&format!("{variables}|KAFKA_BROKER_PASSWORD=hunter2"), "errors", "keep one");
    let data = tempfile::tempdir().expect("a folder");
    let server = serve(data.path(), &variables);
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        assert!(gets_in(&server, [mechanism, "ada", "a\"\\1"]), "{mechanism}");
    }
    assert!(gets_in(&server, ["SCRAM-SHA-512", "bob", "b2"]));
    assert!(!gets_in(&server, ["PLAIN", "ada", "b2"]));
    assert!(!gets_in(&server, ["PLAIN", "user", "inner"]));
    run_as(&server, ["PLAIN", "bob", "b2"], "user delete bob").expect("deleted");
    drop(server);
    let server = serve(data.path(), &variables);
    assert!(gets_in(&server, ["SCRAM-SHA-512", "ada", "a\"\\1"]));
    assert!(!gets_in(&server, ["SCRAM-SHA-512", "bob", "b2"]));
}

#[test]
fn the_jaas_file_of_the_jvm_has_the_users_of_plain() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("jaas.conf");
    let variables = format!(
        "KAFKA_LISTENERS=OUT://127.0.0.1:0|KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=OUT:SASL_PLAINTEXT|
         KAFKA_SASL_ENABLED_MECHANISMS=PLAIN,GSSAPI,OAUTHBEARER|
         KAFKA_OPTS=-Xmx1g -Dpw=b -Djava.security.auth.login.config={}",
        path.display()
    );
    check(&variables, "errors", "the JAAS file");
    let common = format!("KafkaServer {{ {PLAIN} required user_all=\"hunter2\"; }};");
    for (text, kind, cause) in [
        (common.clone(), "warnings", "OAUTHBEARER is not offered"),
        (common.replace("};", "}"), "errors", "semicolons"),
        (common.replace("KafkaServer", "KafkaClient"), "errors", "OUT needs"),
        (common.replace("};", "my.Ldap required; };"), "errors", "remove my.Ldap"),
        (common.repeat(2), "errors", "same name"),
        (common.replace("};", "\n# old\n};"), "errors", "write //"),
        (common.replace("hunter2", "${hunter2}"), "errors", "user_all names a property"),
    ] {
        fs::write(&path, text).expect("written");
        check(&variables, kind, cause);
    }
    let text = format!(
        "\u{feff}// users\r\n{common}\r\nout.KafkaServer{{\r\n {SCRAM} required;\r\n \
         {PLAIN} required /* first */ user_ada=\"a}};1\";\r\n \
         {PLAIN} optional user_ada=second user_bob=\"<${{pw}}>\";\r\n}};\r\n"
    );
    fs::write(&path, text).expect("written");
    let server = serve(&folder.path().join("data"), &variables);
    for (user, password, expected) in [
        ("ada", "a};1", true),
        ("bob", "<b>", true),
        ("ada", "second", false),
        ("all", "hunter2", false),
    ] {
        assert_eq!(gets_in(&server, ["PLAIN", user, password]), expected, "{user} {password}");
    }
}

#[test]
fn what_kafka_passes_over_gives_a_warning_unless_it_would_restrict() {
    let open = "KAFKA_LISTENERS=PLAINTEXT://localhost:1";
    let locked = "KAFKA_LISTENERS=SASL_PLAINTEXT://localhost:1|
                  KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-256";
    let acls =
        "KAFKA_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for (variables, cause) in [
        ("KAFKA_SUPER_USERS=User:a", "every client may do anything"),
        ("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=false", "every client may do anything"),
        (&format!("{acls}|KAFKA_SUPER_USERS=User:a,User:b"), "semicolons"),
        ("KAFKA_SECURITY_PROTOCOL=SASL_PLAINTEXT", "client's setting"),
        ("KAFKA_METRIC_REPORTERS=my.Reporter", "/metrics"),
        ("KAFKA_MAX_MESSAGE_BYTES=1|KAFKA_MESSAGE_MAX_BYTES=2", "given too"),
        ("KAFKA_CLEANUP_POLICY=compact", "log.cleanup.policy"),
        ("KAFKA_AUTO_CREATE_TOPICS_ENABLED=true", "auto.create.topics.enable?"),
        ("KAFKA_CREATE_TOPICS=a:1:3", "one replica, not 3"),
        ("KAFKA_PROCESS_ROLES=broker,controller|KAFKA_ZOOKEEPER_CONNECT=none", "ZooKeeper"),
    ] {
        check(&format!("{locked}|{variables}"), "warnings", cause);
    }
    check(&format!("{open}|KAFKA_SECURITY_PROTOCOL=SSL"), "errors", "name the protocol");
    check(&format!("{open}|KAFKA_AUTHORIZER_CLAS_NAME=a"), "errors", "authorizer.class.name?");
    check("KAFKA_LISTNERS=SSL://localhost:1", "errors", "listeners?");
    let found = report("KAFKA_CFG_NODE_ID=1|KAFKA_MAX_MESSAGE_BYTES=5000");
    assert_eq!(found["settings"]["message.max.bytes"], "5000");
}

#[test]
fn the_memory_for_requests_grows_with_the_largest_unless_it_is_set() {
    let large = "KAFKA_SOCKET_REQUEST_MAX_BYTES=2147483647";
    assert_eq!(report(large)["settings"]["uringlog.frames.bytes.max"], "2147483647");
    check(&format!("{large}|URINGLOG_FRAMES_BYTES_MAX=134217728"), "errors", "never be received");
}
