//! Completes the commands that the status page shows, so that they work as pasted.

use std::borrow::Cow;

use serde_json::{Value, json};

use crate::broker::state::Shared;
use crate::config::commands::{CommandTarget, first_record};

/// The fields of `/status` that hold text from clients, which stays as it is.
const NAME_FIELDS: [&str; 4] = ["group", "member", "client_id", "id"];

/// Adds the commands of the page's own texts to a status, and completes all commands in it.
pub(super) fn add(status: &mut Value, shared: &Shared) {
    status["commands"] = json!({
        "list_groups": "uringlog group list",
        "first_record": first_record(&shared.config).join("; "),
    });
    let server = shared.command_target();
    complete(status, &server);
    status["login_advice"] = server.login_advice().into();
}

/// The page's HTML, with the command for readers without JavaScript.
pub(super) fn page(server: Option<&CommandTarget>) -> String {
    const TOP: &str = "uringlog top";
    let command = server.map_or(TOP.into(), |server| server.complete(TOP));
    let escaped = command.replace('&', "&amp;").replace('<', "&lt;");
    include_str!("page/index.html").replace(TOP, &escaped)
}

fn complete(value: &mut Value, server: &CommandTarget) {
    match value {
        Value::String(text) => {
            if let Cow::Owned(completed) = server.complete(text) {
                *text = completed;
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| complete(item, server)),
        Value::Object(fields) => {
            for (name, field) in fields {
                if !(field.is_string() && NAME_FIELDS.contains(&name.as_str())) {
                    complete(field, server);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
