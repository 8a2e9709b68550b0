//! The audit log: Kafka's `kafka.authorizer.logger`, with its levels and the form of its lines.

use std::collections::HashSet;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;

use crate::broker::authorization::cache::Fingerprint;
use crate::broker::authorization::decide::{Resource, Rights, Rule};
use crate::broker::metadata::acls::Acls;
use crate::config::AuthorizerConfig;
use crate::format::acl::Operation;
use crate::logger;
use crate::net::ConnectionInfo;

/// The logger's name as `tracing` has it.
pub const TARGET: &str = "kafka::authorizer::logger";

/// Different denials that a shard logs in a second.
const DENIALS_PER_SECOND_MAX: usize = 100;

/// Characters of a user's text in a line.
const TEXT_CHARACTERS_MAX: usize = 1024;

/// Picks the denials that get a line. A refused consumer repeats itself many times a second; it
/// must neither fill the log nor crowd out the denials of others.
#[derive(Default)]
pub struct Denials {
    /// All since the start, logged or not.
    pub total: u64,
    second: u64,
    logged: HashSet<Fingerprint>,
    left_out: u64,
}

impl Denials {
    /// Whether this one gets a line. The first of a second says how many before it got none.
    pub(crate) fn admit(&mut self, denial: Fingerprint, now_ms: u64) -> bool {
        if self.second != now_ms / 1000 {
            self.second = now_ms / 1000;
            self.logged.clear();
            if let count @ 1.. = std::mem::take(&mut self.left_out) {
                logger::info!(target: TARGET, "{count} more denials were left out");
            }
        }
        let is_logged = self.logged.len() < DENIALS_PER_SECOND_MAX && self.logged.insert(denial);
        self.left_out += u64::from(!is_logged);
        is_logged
    }
}

/// The client that has asked for a change. The task that makes the change logs it, because the
/// request may fail or end afterwards.
#[derive(Clone, Debug)]
pub struct Author {
    principal: Arc<str>,
    address: IpAddr,
}

impl Author {
    /// The client of a connection.
    pub fn of(connection: &ConnectionInfo) -> Author {
        Author { principal: connection.principal(), address: connection.peer.ip() }
    }

    /// Logs what the client has done, and to what.
    pub fn log(&self, verb: &str, what: &impl Display) {
        logger::info!(
            target: TARGET,
            "Principal = {} from host = {} {verb} {}",
            escaped(&self.principal),
            java_address(self.address),
            escaped(&what.to_string())
        );
    }
}

/// Says at the start if everybody or nobody gets in, though the ACLs or the settings suggest
/// otherwise.
pub fn announce(config: Option<&AuthorizerConfig>, acls: &Acls) {
    match (config, acls.count()) {
        (None, count @ 1..) => logger::warn!(
            "the directory's ACLs ({count}) are not enforced, and every client may do anything: \
             set authorizer.class.name={}",
            AuthorizerConfig::CLASS
        ),
        (Some(config), 0) if config.super_users.is_empty() && !config.allows_without_acl => {
            logger::warn!("every client is denied, and none can create an ACL: set super.users");
        }
        _ => {}
    }
}

/// The line of a decision.
pub(crate) fn line(
    rights: Rights<'_>,
    operation: Operation,
    resource: Resource<'_>,
    api: &str,
) -> String {
    let rule = rights.rule(operation, resource);
    let (kind, name) = resource.parts();
    format!(
        "Principal = {} is {} operation = {} from host = {} on resource = {kind:?}:LITERAL:{} for \
         request = {api} with resourceRefCount = 1 based on rule {}",
        escaped(rights.principal),
        if rule.allows() { "Allowed" } else { "Denied" },
        operation.name(),
        java_address(rights.address),
        escaped(name),
        match rule {
            Rule::MatchingAcl(acl) => format!("MatchingAcl(acl={})", escaped(&acl.to_string())),
            Rule::SuperUser | Rule::DefaultAllow | Rule::DefaultDeny => format!("{rule:?}"),
        }
    )
}

/// An address as Java prints one: no part of it is left out.
pub fn java_address(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|part| format!("{part:x}")).join(":"),
    }
}

/// A user's text can neither end the line, nor steer a terminal, nor pass for one of the fields.
pub(crate) fn escaped(text: &str) -> String {
    let mut shown = String::new();
    let mut rest = text.chars();
    for character in rest.by_ref().take(TEXT_CHARACTERS_MAX) {
        match character {
            '=' if shown.ends_with(' ') => shown.push_str("\\="),
            '\\' | '"' | '\'' => shown.push(character),
            _ => shown.extend(character.escape_debug()),
        }
    }
    shown + rest.next().map_or("", |_| "...")
}
