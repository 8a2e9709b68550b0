//! The settings of authorization.

use std::collections::BTreeSet;

use super::{ServerConfig, SettingFault, Values};
use crate::format::acl::EVERYONE;

const CLASS_NAME: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// The settings that the authorizer applies beside the ACLs.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct AuthorizerConfig {
    /// `super.users`.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
}

impl AuthorizerConfig {
    /// Kafka's name for the only authorizer that this server has.
    pub const CLASS: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

    pub(super) fn from_values(values: &Values<'_>) -> Option<AuthorizerConfig> {
        if values.text(CLASS_NAME).is_empty() {
            return None;
        }
        Some(AuthorizerConfig {
            super_users: super_users(values).map(str::to_owned).collect(),
            allows_without_acl: values.flag(ALLOW_EVERYONE),
        })
    }
}

/// The faults of settings that would leave the server open, or lock its administrator out.
pub(super) fn contradictions(values: &Values<'_>) -> Vec<SettingFault> {
    let class = AuthorizerConfig::CLASS;
    let refusal = |name: &str, why: &str| SettingFault {
        name: name.to_owned(),
        text: format!("{name} is refused: {why}"),
    };

    let mut faults = Vec::new();
    match values.text(CLASS_NAME) {
        "" => {
            let why = format!("without {CLASS_NAME}={class} every client may do anything");
            if values.given(ALLOW_EVERYONE).is_some_and(|value| value.text == "false") {
                faults.push(refusal(ALLOW_EVERYONE, &why));
            }
            if super_users(values).next().is_some() {
                faults.push(refusal(SUPER_USERS, &why));
            }
        }
        AuthorizerConfig::CLASS => {
            let is_from_kafka_variable =
                values.given(SUPER_USERS).is_some_and(|value| value.origin.is_kafka_variable());
            if !is_from_kafka_variable && let Some(mistake) = first_super_user_mistake(values) {
                faults.push(refusal(SUPER_USERS, &mistake));
            }
        }
        _ => {
            let why = format!("Java plugins can't be loaded; use {class}");
            faults.push(refusal(CLASS_NAME, &why));
        }
    }
    faults
}

/// A warning about a super user that will probably match no client.
pub(super) fn super_user_warning(config: &ServerConfig) -> Option<String> {
    let values = Values(&config.given);
    let origin = &config.given.get(SUPER_USERS)?.origin;
    // A mistake in one of Kafka's variables is only a warning, because Kafka starts with it.
    if origin.is_kafka_variable()
        && let Some(mistake) = first_super_user_mistake(&values)
    {
        return Some(format!("{origin}: {SUPER_USERS}: {mistake}"));
    }

    // Blanks are not refused, because a SASL user may have any name.
    let user = super_users(&values).find(|user| has_stray_blanks(user))?;
    Some(format!(
        "{origin}: {SUPER_USERS}: {user:?} will hardly match: blanks count, and a certificate's \
         principal is written User:CN=a,OU=b"
    ))
}

/// Whether a principal has the blanks with which keytool and OpenSSL print a certificate's subject.
fn has_stray_blanks(user: &str) -> bool {
    let has_blank_after_comma = user.replace(r"\,", "").contains(", ");
    user.starts_with("User: ")
        || user.contains(" = ")
        || (user.contains('=') && has_blank_after_comma)
}

fn super_users<'a>(values: &Values<'a>) -> impl Iterator<Item = &'a str> {
    let users = values.optional(SUPER_USERS).unwrap_or_default().split(';');
    users.map(str::trim).filter(|user| !user.is_empty())
}

/// Describes the first super user that no client could ever be.
fn first_super_user_mistake(values: &Values<'_>) -> Option<String> {
    super_users(values).find_map(|user| {
        let why = principal_mistake(user)?;
        Some(format!("{user:?} {why}"))
    })
}

/// The reason why no client could ever be this super user.
fn principal_mistake(user: &str) -> Option<&'static str> {
    if !user.starts_with("User:") {
        Some("is nobody's principal; write User:NAME")
    } else if user.contains(",User:") || user.contains(" User:") {
        Some("would be one name; separate principals by semicolons")
    } else {
        (user == EVERYONE).then_some("is no wildcard here; name each principal")
    }
}
