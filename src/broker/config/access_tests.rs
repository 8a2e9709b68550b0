//! A setting that restricts access is obeyed or stops the start, however it is given.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStringExt;

use super::{Review, ServerConfig, Sources};

const PLAIN: &str = "listeners=PLAINTEXT://localhost:1";
const TLS: &str = "listeners=SSL://localhost:1";
const TOKENS: &str = "listeners=SASL_SSL://localhost:1\nsasl.enabled.mechanisms=OAUTHBEARER\n\
                      sasl.oauthbearer.jwks.endpoint.url=https://localhost/keys";
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Reviews a file with an environment. `variables` has words of the form `NAME=VALUE` or
/// `--kafka-env`, separated by blanks. In a value, `~` stands for a byte that is no UTF-8.
fn review(file: &str, variables: &str) -> Review {
    let mut saved = tempfile::NamedTempFile::new().expect("a file");
    saved.write_all(file.as_bytes()).expect("written");
    let os_string = |value: &str| {
        let bytes = value.bytes().map(|byte| if byte == b'~' { 0xff } else { byte });
        OsString::from_vec(bytes.collect())
    };
    let pairs = variables.split_whitespace().filter_map(|word| word.split_once('='));
    ServerConfig::review(&Sources {
        file: Some(saved.path().to_owned()),
        environment: pairs.map(|(name, value)| (name.to_owned(), os_string(value))).collect(),
        reads_kafka_variables: variables.contains("--kafka-env"),
        ..Sources::default()
    })
}

#[track_caller]
fn refused(file: &str, variables: &str, cause: &str) {
    let faults: Vec<_> = review(file, variables).faults.iter().map(ToString::to_string).collect();
    assert!(faults.iter().any(|fault| fault.contains(cause)), "{file} {variables}: {faults:?}");
}

#[track_caller]
fn accepted(file: &str, variables: &str) -> ServerConfig {
    match review(file, variables).accepted() {
        Ok((config, _)) => config,
        Err(error) => panic!("{file} {variables}: {error}"),
    }
}

#[test]
fn a_listener_keeps_its_variables_whatever_it_is_called() {
    let names = ["TCP", "tcp", "HOME", "OPTS", "JMX", "LOG4J", "SERVICE_PORT", "A_PORT_1_TCP"];
    for (start, name) in
        ["KAFKA", "KAFKA_CFG", "URINGLOG"].iter().flat_map(|start| names.map(|name| (start, name)))
    {
        let escaped = name.to_uppercase().replace('_', "__");
        let config = accepted(
            "",
            &format!(
                "--kafka-env {start}_LISTENERS={name}://localhost:1 \
                 {start}_LISTENER_SECURITY_PROTOCOL_MAP={name}:SSL \
                 {start}_LISTENER_NAME_{escaped}_SSL_CLIENT_AUTH=required"
            ),
        );
        let listener = &config.listeners[0];
        assert!(listener.protocol.has_tls, "{start} {name}");
        assert!(config.of_listener(name).tls(false).requires_certificate(), "{start} {name}");
    }
}

#[test]
fn variables_of_kubernetes_and_scripts_are_passed_over_in_silence() {
    let variables = "--kafka-env KAFKA_TLS_PORT=tcp://s:1 KAFKA_TLS_PORT_1_TCP_ADDR=s \
                     KAFKA_TLS_SERVICE_PORT_CLIENTAUTH=1 URINGLOG_CLIENTAUTH_SERVICE_HOST=s \
                     KAFKA_HOME=/~ KAFKA_LOG4J_LOGGERS=kafka.authorizer.logger=INFO \
                     KAFKA_OPTS=-Djava.security.auth.login.config=/a URINGLOG_SASL_PASSWORD=a";
    let Review { notes, faults, .. } = review(TLS, variables);
    assert_eq!((notes.warnings, faults), (vec![], vec![]));
}

#[test]
fn a_value_that_is_no_text_is_refused_where_it_bears_on_access() {
    for variable in [
        "KAFKA_SSL_CLIENT_AUTH",
        "KAFKA_LISTENERS",
        "KAFKA_AUTHORIZER_CLASS_NAME",
        "KAFKA_CLIENT_USERS",
        "URINGLOG_SSL_PRINCIPAL_MAPPING_RULES",
        "URINGLOG_METRICS_TOKEN_FILE",
    ] {
        refused(TLS, &format!("--kafka-env {variable}=~"), "not UTF-8");
    }
    accepted(TLS, "--kafka-env KAFKA_BROKER_RACK=~ URINGLOG_NUM_PARTITIONS=~");
}

#[test]
fn a_restriction_under_a_wrong_name_is_refused_where_it_would_apply() {
    for (file, line) in [
        (TLS, "ssl.require.client.auth=true"),
        (TLS, "kafka.ssl.client.auth=required"),
        (TLS, "listener.ssl.ssl.client.auth=required"),
        (TLS, "listener.names.ssl.ssl.truststore.location=narrow.pem"),
        (TLS, "principal.mapping.rules=RULE:CN=a/a/"),
        (TOKENS, "sasl.oauthbearer.issuer=a"),
        (TOKENS, "connections.reauth.ms=1000"),
    ] {
        refused(&format!("{file}\n{line}"), "", "unknown setting");
        accepted(&format!("{PLAIN}\n{line}"), "");
    }
    refused(&format!("{PLAIN}\nsecurity.protocol.map=PLAINTEXT:SSL"), "", "unknown setting");
    refused(PLAIN, "--kafka-env KAFKA_ACL_ENABLED=true", "unknown setting");
    refused(TLS, "URINGLOG_SSL_CLIENT_AUT=required", "URINGLOG_SSL_CLIENT_AUTH?");
    refused(TLS, "URINGLOG_TLS_CLIENT_AUTH=required", "unknown setting");
    refused(PLAIN, "URINGLOG_METRICS_TSL=true", "URINGLOG_METRICS_TLS?");
    accepted(&format!("{TLS}\nssl.require.client.auth=false\nmy.ssl.truststore.location=a"), "");
}

#[test]
fn kafkas_restrictions_are_not_passed_over_for_want_of_the_option() {
    let open =
        format!("{PLAIN}\nauthorizer.class.name={AUTHORIZER}\nallow.everyone.if.no.acl.found=true");
    for (file, variable) in [
        ("", "KAFKA_LISTENERS=SASL_SSL://:1"),
        ("", "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=A:SSL"),
        ("", &format!("KAFKA_AUTHORIZER_CLASS_NAME={AUTHORIZER}")),
        (&open, "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=false"),
        (TLS, "KAFKA_SSL_CLIENT_AUTH=required"),
    ] {
        refused(file, variable, "--kafka-env");
        accepted(file, &format!("{variable} URINGLOG_KAFKA_ENV=false"));
    }
    accepted(TLS, "KAFKA_LISTENERS=SSL://localhost:1 KAFKA_SSL_TRUSTSTORE_LOCATION=a");
    accepted("", "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=SSL:SSL KAFKA_SECURITY_PROTOCOL=SSL");
}

#[test]
fn options_of_a_jvm_that_restrict_are_refused_where_they_would_apply() {
    let module = "listener.name.sasl_ssl.oauthbearer.sasl.jaas.config=M required \
                  ssl.truststore.location=a;";
    for (file, option) in [
        (TLS, "com.sun.net.ssl.checkRevocation=true"),
        (TLS, "jdk.tls.server.protocols=TLSv1.3"),
        (TLS, "java.security.properties=/a"),
        (TOKENS, "java.security.auth.login.config=/a"),
        (TOKENS, "javax.net.ssl.trustStore=/a"),
    ] {
        refused(file, &format!("KAFKA_OPTS=-D{option}"), "no JVM");
        refused(file, &format!("--kafka-env JAVA_TOOL_OPTIONS=-D{option}"), "no JVM");
        accepted(file, &format!("JAVA_TOOL_OPTIONS=-D{option}"));
        let other = if file == TLS { PLAIN.to_owned() } else { format!("{TOKENS}\n{module}") };
        accepted(&other, &format!("--kafka-env KAFKA_OPTS=-D{option}"));
    }
}

#[test]
fn what_kafka_or_an_image_would_read_more_strictly_is_refused() {
    let mutual = format!("{TLS}\nssl.client.auth=required");
    for (line, cause) in [
        ("listener.name.SSL.ssl.client.auth=none", "lower case"),
        ("ssl.principal.mapping.rules=", "write DEFAULT"),
        ("principal.builder.class=my.DefaultKafkaPrincipalBuilder", "plugins"),
        ("ssl.engine.factory.class=my.DefaultSslEngineFactory", "plugins"),
        ("sasl.oauthbearer.jwt.validator.class=my.BrokerJwtValidator", "plugins"),
        ("ssl.trustmanager.algorithm=Spiffe", "plugins"),
        ("sasl.jaas.config=M required;\\\nssl.enabled.protocols=TLSv1.3", "backslash"),
        ("http=localhost:2\nlistener.name.http.ssl.client.auth=required", "has no TLS"),
    ] {
        refused(&format!("{mutual}\n{line}"), "", cause);
    }
    for (file, variables, cause) in [
        (TLS, "KAFKA_LISTENERS=", "it is empty"),
        (TLS, "KAFKA_CFG_SSL_CLIENT_AUTH=required KAFKA_SSL_CLIENT_AUTH=none", "keep one"),
        (
            "listeners=SSL_OUT://localhost:1\nlistener.security.protocol.map=SSL:SSL,SSL_OUT:SSL",
            "KAFKA_LISTENER_NAME_SSL_OUT_SSL_CLIENT_AUTH=required",
            "first dot",
        ),
    ] {
        refused(file, &format!("--kafka-env {variables}"), cause);
    }
    accepted(
        &format!("{TLS}\nssl.client.auth=none\nlistener.name.SSL.ssl.client.auth=required"),
        "",
    );
    accepted(
        "",
        "--kafka-env KAFKA_CFG_LISTENERS=SSL://localhost:1 KAFKA_CFG_SSL_CLIENT_AUTH=none",
    );
    let bitnamis = accepted("", "--kafka-env KAFKA_CFG_LISTENERS=SSL://localhost:1");
    assert!(bitnamis.of_listener("SSL").tls(false).requires_certificate());
    accepted(PLAIN, "--kafka-env KAFKA_LISTENERS=");
}
