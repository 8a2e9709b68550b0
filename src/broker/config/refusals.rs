//! Kafka settings that this server lacks and refuses, because ignoring them would silently break a
//! guarantee. The other settings that it lacks (`unsupported.rs`) are ignored.

use super::unsupported::{OF_GROUPS, SHARE_SWITCH};
use super::value::items;
use super::{remote_settings, security};

/// A rule that objects to some settings, unless they are empty or ask for what the server does
/// anyway.
pub(super) struct Rule {
    /// The names of the settings. `*` stands for any text.
    pattern: &'static str,
    /// Patterns for the items of a value that the rule accepts.
    harmless: &'static [&'static str],
    /// The reason for the objection, and the advice for the operator.
    remedy: &'static str,
}

impl Rule {
    pub fn is_about(&self, name: &str) -> bool {
        matches(self.pattern, name)
    }

    /// The remedy, if the value has an item that is not harmless.
    fn objection(&self, value: &str) -> Option<&'static str> {
        let is_harmless = |item| self.harmless.iter().any(|pattern| matches(pattern, item));
        (!items(value).all(is_harmless)).then_some(self.remedy)
    }
}

/// A rule that objects to every value that isn't empty.
pub(super) const fn always(pattern: &'static str, remedy: &'static str) -> Rule {
    unless(pattern, &[], remedy)
}

/// A rule that objects to a value unless all its items are `harmless`.
pub(super) const fn unless(
    pattern: &'static str,
    harmless: &'static [&'static str],
    remedy: &'static str,
) -> Rule {
    Rule { pattern, harmless, remedy }
}

pub(super) const PLUGIN: &str = "Java plugins can't be loaded; remove it if you can do without";
const ROLES: &str = "this server is no controller for other nodes; write broker to join Apache \
                     Kafka's controllers, or remove it to serve alone";
const QUORUM: &str = "this server is no member of a quorum; set process.roles=broker to join \
                      these controllers as a broker, or remove it to serve alone";
const TIERED: &str = "Confluent's tiered storage cannot be read; keep its topics there. Without \
                      this setting the other topics are served, and partitions with remote \
                      segments stay offline";
const REPORTERS: &str = "Java plugins can't be loaded; scrape /metrics (--http)";
const LONG_MAX: &[&str] = &["9223372036854775807"];

const RULES: &[Rule] = &[
    always(
        "zookeeper.connect",
        "topics, configs and ACLs in ZooKeeper would not be seen; migrate to KRaft with Kafka 3.9, \
         or remove it and begin with an empty directory",
    ),
    unless("zookeeper.metadata.migration.enable", &["false"], "finish the migration with Kafka"),
    unless("delete.topic.enable", &["true"], "topics can always be deleted; remove this setting"),
    unless("confluent.tier.enable", &["false"], TIERED),
    unless("confluent.tier.feature", &["false"], TIERED),
    unless("confluent.*.schema.validation", &["false"], "validate in the producers instead"),
    always("confluent.log.placement.constraints", "it belongs to Confluent Server; remove it"),
    unless(
        "quota.*.default",
        LONG_MAX,
        "use a quota, as in `uringlog quota set --default-client-id producer_byte_rate=10MB`",
    ),
    unless(
        "log.message.timestamp.difference.max.ms",
        LONG_MAX,
        "use log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms",
    ),
    unless(
        "transaction.two.phase.commit.enable",
        &["false"],
        "every transaction is coordinated here; remove it if no producer prepares one",
    ),
    always("cordoned.log.dirs", "the one data directory takes all partitions; remove it"),
    always("*policy.class.name", PLUGIN),
    always("client.quota.callback.class", PLUGIN),
    always("security.providers", PLUGIN),
    always("*interceptor.class*", PLUGIN),
    unless("principal.builder.class", &["org.apache.kafka.*.DefaultKafkaPrincipalBuilder"], PLUGIN),
];

/// Settings that only get a warning, because ignoring them harms neither access control nor
/// records.
const WARNED: &[Rule] = &[
    unless("metric.reporters", &["*.JmxReporter"], REPORTERS),
    always("kafka.metrics.reporters", REPORTERS),
    unless("group.share.enable", &["true"], SHARE_SWITCH),
    unless("*share.auto.offset.reset", &["latest"], OF_GROUPS),
    unless("*share.isolation.level", &["read_uncommitted"], OF_GROUPS),
    always("rsm.config.upload.rate.limit.*", "use remote.log.manager.copy.max.bytes.per.second"),
    unless("rsm.config.storage.s3.storage.class", &["STANDARD"], "use a lifecycle rule instead"),
    unless(
        "rsm.config.storage.aws.certificate.check.enabled",
        &["true"],
        "certificates are always checked; name a private authority in AWS_CA_BUNDLE",
    ),
    // Bitnami's prefix turns the variable of other images into this name.
    always("create.topics", "declare them in KAFKA_CREATE_TOPICS"),
];

/// The reason why an ignored setting deserves a warning, if it does.
pub(super) fn warning(name: &str, value: &str) -> Option<&'static str> {
    WARNED.iter().find(|rule| rule.is_about(name))?.objection(value)
}

/// The reason and the remedy, if the setting is refused. The text never quotes the value, which may
/// be a password.
pub(super) fn remedy(name: &str, value: &str) -> Option<&'static str> {
    match name {
        "process.roles" => (items(value).count() == 1).then_some(ROLES),
        "controller.quorum.voters" | "controller.quorum.bootstrap.servers" => {
            (items(value).count() > 1).then_some(QUORUM)
        }
        _ => rule(name)?.objection(value),
    }
}

/// The first rule about this name.
pub(super) fn rule(name: &str) -> Option<&'static Rule> {
    security::RULES
        .iter()
        .chain(RULES)
        .chain(remote_settings::RULES)
        .find(|rule| rule.is_about(name))
}

/// Whether a text matches a pattern, ignoring case. In the pattern, `*` stands for any text.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    let Some((prefix, after_star)) = pattern.split_once('*') else {
        return pattern.eq_ignore_ascii_case(text);
    };
    let has_prefix =
        text.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix));
    let mut suffixes = (prefix.len()..=text.len()).filter_map(|start| text.get(start..));
    has_prefix && suffixes.any(|suffix| matches(after_star, suffix))
}
