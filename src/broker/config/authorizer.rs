//! The settings of authorization.

use std::collections::BTreeSet;

use super::{ServerConfig, Values};
use crate::format::acl::EVERYONE;

const CLASS_NAME: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// The settings that the authorizer applies in addition to the ACLs.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct AuthorizerConfig {
    /// `super.users`.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
}

impl AuthorizerConfig {
    /// The one authorizer that there is, by Kafka's name.
    pub const CLASS: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

    pub(super) fn from_values(values: &Values<'_>) -> Option<AuthorizerConfig> {
        (!values.text(CLASS_NAME).is_empty()).then(|| AuthorizerConfig {
            super_users: super_users(values).map(str::to_owned).collect(),
            allows_without_acl: values.text(ALLOW_EVERYONE) == "true",
        })
    }
}

/// Settings that would leave the server open, or its administrator locked out, with the reason.
pub(super) fn contradictions(values: &Values<'_>) -> Vec<(&'static str, String)> {
    let class = AuthorizerConfig::CLASS;
    let mut faults = Vec::new();
    match values.text(CLASS_NAME) {
        "" => {
            let why = format!("without {CLASS_NAME}={class} every client may do anything");
            let denies =
                values.0.get(ALLOW_EVERYONE).is_some_and(|setting| setting.text == "false");
            if denies {
                faults.push((ALLOW_EVERYONE, why.clone()));
            }
            if super_users(values).next().is_some() {
                faults.push((SUPER_USERS, why));
            }
        }
        AuthorizerConfig::CLASS => {
            let fault = |user| Some((SUPER_USERS, format!("{user:?} {}", slip(user)?)));
            let is_copied =
                values.0.get(SUPER_USERS).is_some_and(|setting| setting.origin.is_kafka_variable());
            if !is_copied {
                faults.extend(super_users(values).find_map(fault));
            }
        }
        _ => faults.push((CLASS_NAME, format!("Java plugins can't be loaded; use {class}"))),
    }
    faults.into_iter().map(|(name, why)| (name, format!("{name} is refused: {why}"))).collect()
}

/// A warning about a super user that probably matches no client.
///
/// keytool and OpenSSL print a subject with blanks that its principal lacks. Such a name is not
/// refused, because a SASL user may have any name. A malformed principal in one of Kafka's
/// variables also gets only this warning, since Kafka starts with it.
pub(super) fn doubt(config: &ServerConfig) -> Option<String> {
    let is_spaced = |user: &&str| {
        user.starts_with("User: ")
            || user.contains(" = ")
            || (user.contains('=') && user.replace(r"\,", "").contains(", "))
    };
    let values = Values(&config.given);
    let origin = &config.given.get(SUPER_USERS)?.origin;
    let slipped = super_users(&values).find_map(|user| Some((user, slip(user)?)));
    if origin.is_kafka_variable()
        && let Some((user, why)) = slipped
    {
        return Some(format!("{origin}: {SUPER_USERS}: {user:?} {why}"));
    }
    let user = super_users(&values).find(is_spaced)?;
    Some(format!(
        "{origin}: {SUPER_USERS}: {user:?} will hardly match: blanks count, and a certificate's \
         principal is written User:CN=a,OU=b"
    ))
}

fn super_users<'a>(values: &Values<'a>) -> impl Iterator<Item = &'a str> {
    let all = values.optional(SUPER_USERS).unwrap_or_default().split(';');
    all.map(str::trim).filter(|user| !user.is_empty())
}

/// The reason why no client could ever match this super user, if there is one.
fn slip(user: &str) -> Option<&'static str> {
    if !user.starts_with("User:") {
        Some("is nobody's principal; write User:NAME")
    } else if user.contains(",User:") || user.contains(" User:") {
        Some("would be one name; separate principals by semicolons")
    } else {
        (user == EVERYONE).then_some("is no wildcard here; name each principal")
    }
}
