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

/// The logger's name in the form that `tracing` uses.
pub const TARGET: &str = "kafka::authorizer::logger";

/// The most distinct denials that a shard logs in a second.
const DENIALS_PER_SECOND_MAX: usize = 100;

/// The most characters that a line shows of a text that a user has chosen.
const TEXT_CHARACTERS_MAX: usize = 1024;

/// Chooses the denials that are logged. A refused consumer repeats its request many times a second,
/// and must neither fill the log nor crowd out the denials of others.
#[derive(Default)]
pub struct Denials {
    /// The number of denials since the start, whether they were logged or not.
    pub total: u64,
    /// The current second, counted in uptime.
    second: u64,
    /// The denials that were logged in the current second.
    logged: HashSet<Fingerprint>,
    /// The number of denials that were not logged in the current second.
    left_out: u64,
}

impl Denials {
    /// Decides whether a denial is logged. The first call in a new second logs how many earlier
    /// denials were left out.
    pub(crate) fn admit(&mut self, denial: Fingerprint, now_ms: u64) -> bool {
        let second = now_ms / 1000;
        if self.second != second {
            self.second = second;
            self.logged.clear();
            if self.left_out != 0 {
                logger::info!(target: TARGET, "{} more denials were left out", self.left_out);
                self.left_out = 0;
            }
        }

        if DENIALS_PER_SECOND_MAX <= self.logged.len() || self.logged.contains(&denial) {
            self.left_out += 1;
            return false;
        }
        self.logged.insert(denial);
        true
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

    /// Logs that the client has done `verb` to `object`.
    pub fn log(&self, verb: &str, object: &impl Display) {
        logger::info!(
            target: TARGET,
            "Principal = {} from host = {} {verb} {}",
            escaped(&self.principal),
            java_address(self.address),
            escaped(&object.to_string())
        );
    }
}

/// Warns at the start if all clients are allowed or all are denied, although the ACLs or the
/// settings suggest otherwise.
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

/// Formats the log line of a decision.
pub(crate) fn line(
    rights: Rights<'_>,
    operation: Operation,
    resource: Resource<'_>,
    api: &str,
) -> String {
    let rule = rights.rule(operation, resource);
    let verdict = if rule.allows() { "Allowed" } else { "Denied" };
    let rule_text = match rule {
        Rule::MatchingAcl(acl) => format!("MatchingAcl(acl={})", escaped(&acl.to_string())),
        Rule::SuperUser | Rule::DefaultAllow | Rule::DefaultDeny => format!("{rule:?}"),
    };
    let (kind, name) = resource.parts();
    format!(
        "Principal = {} is {verdict} operation = {} from host = {} on resource = \
         {kind:?}:LITERAL:{} for request = {api} with resourceRefCount = 1 based on rule \
         {rule_text}",
        escaped(rights.principal),
        operation.name(),
        java_address(rights.address),
        escaped(name),
    )
}

/// Formats an address as Java does, which abbreviates no part of an IPv6 address.
pub fn java_address(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|part| format!("{part:x}")).join(":"),
    }
}

/// Escapes and shortens a user's text, so that it can't end the line, control a terminal, or pass
/// for one of the line's fields.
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
    if rest.next().is_some() {
        shown.push_str("...");
    }
    shown
}
