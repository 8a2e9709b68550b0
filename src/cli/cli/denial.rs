//! The advice after a broker has denied a request: the ACL that an administrator has to add.

use std::sync::LazyLock;

use regex::Regex;

use super::command::CommandError;
use crate::client::ClientError;
use crate::internals::shell::shell_word;
use crate::wire::error::ErrorCode;

/// Matches a resource in a client's error message, which gives its type and its quoted name.
static NAMED: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(topic|group|transactional id) "([^"\\]+)""#).expect("the pattern is constant")
});

/// The options of `acl add` for a command that may need any operation.
pub(super) const ANY_OPERATION: &str = "--operation OPERATION";

/// Returns the advice if the error is a denial. `rights` holds the options of `acl add` that grant
/// the missing rights.
pub(super) fn advice(error: &ClientError, rights: &str) -> Option<String> {
    let ClientError::Refused { what, .. } = error else { return None };
    let resource = match error.code()? {
        ErrorCode::TopicAuthorizationFailed => resource(what, "topic", "TOPIC"),
        ErrorCode::GroupAuthorizationFailed => resource(what, "group", "GROUP"),
        ErrorCode::TransactionalIdAuthorizationFailed => resource(what, "transactional id", "ID"),
        ErrorCode::ClusterAuthorizationFailed => "--cluster".to_owned(),
        _ => return None,
    };
    Some(format!(
        "the broker's log names the user and the missing right. With an administrator's login, \
         run: uringlog acl add --allow-principal User:NAME {rights} {resource}"
    ))
}

/// Gives a denial with one of these codes the advice to grant `rights`.
pub(super) fn advise(error: CommandError, codes: &[ErrorCode], rights: &str) -> CommandError {
    let CommandError::Client(error) = error else { return error };
    match advice(&error, rights) {
        Some(advice) if error.code().is_some_and(|code| codes.contains(&code)) => {
            CommandError::Advised { error, advice }
        }
        _ => error.into(),
    }
}

/// Returns the option of `acl add` for the resource of type `noun` that the description `what`
/// names. If it names none, the option has `placeholder` as its value.
fn resource(what: &str, noun: &str, placeholder: &str) -> String {
    let named = NAMED.captures_iter(what).find(|captures| &captures[1] == noun);
    let name = named.as_ref().map_or(placeholder, |captures| &captures[2]);
    // After a space, a name that begins with a dash would be taken for an option.
    let joint = if name.starts_with('-') { '=' } else { ' ' };
    format!("--{}{joint}{}", noun.replace(' ', "-"), shell_word(name))
}
