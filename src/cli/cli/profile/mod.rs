//! `uringlog profile`: named connections, so that an address and credentials are typed once.

mod create;
mod selection;
mod settings;
mod store;

use std::io::Write;

use serde_json::{Value, json};

pub(super) use self::selection::apply;
pub(super) use self::settings::Profile;
use self::store::Store;
use super::args::profile::ProfileCommand;
use super::command::CommandError;
use super::output::{self, Cell, Table, left, printable, say};

/// Runs one of the subcommands.
pub(super) fn run(command: &ProfileCommand, out: &mut impl Write) -> Result<(), CommandError> {
    let text = Store::find().and_then(|store| match command {
        ProfileCommand::Create(options) => create::run(&store, options),
        ProfileCommand::Use { name, .. } => set_default(&store, name.as_deref()),
        ProfileCommand::List { json } => list(&store, *json),
        ProfileCommand::Show { name, json } => show(&store, name.clone(), *json),
        ProfileCommand::Delete { name } => delete(&store, name),
    });
    output::print(out, &text.map_err(CommandError::Usage)?)
}

fn set_default(store: &Store, name: Option<&str>) -> Result<String, String> {
    let Some(name) = name else {
        return store.set_default(None).map(|()| "there is no default profile now\n".to_owned());
    };
    store.read(name)?;
    store.set_default(Some(name))?;
    for variable in ["URINGLOG_PROFILE", "URINGLOG_BOOTSTRAP", "URINGLOG_COMMAND_CONFIG"] {
        if std::env::var_os(variable).is_some() {
            say(&format!("warning: {variable} is set, and overrides the default profile"));
        }
    }
    Ok(format!("the default profile is now {name}\n"))
}

fn delete(store: &Store, name: &str) -> Result<String, String> {
    let is_default = store.default_name()?.as_deref() == Some(name);
    store.delete(name)?;
    let more = if is_default { set_default(store, None)? } else { String::new() };
    Ok(format!("deleted profile {name}\n{more}"))
}

fn list(store: &Store, is_json: bool) -> Result<String, String> {
    let default = store.default_name()?;
    let mut table = Table::new(&["NAME", "DEFAULT", "BOOTSTRAP", "SECURITY"].map(left));
    let mut entries = Vec::new();
    for name in store.names()? {
        let is_default = default.as_ref() == Some(&name);
        let read = store.read(&name).inspect_err(|why| say(&format!("warning: {why}")));
        let profile = read.as_ref().ok();
        let address = profile.map(Profile::address);
        let protocol = profile
            .map(|profile| profile.shown().remove(settings::PROTOCOL).unwrap_or("PLAINTEXT"));
        let cells = [Some(name.as_str()), is_default.then_some("yes"), address, protocol];
        table.row(cells.map(|text| Cell::from(text.unwrap_or("-"))));
        entries.push(json!({
            "name": name,
            "default": is_default,
            "bootstrap": address,
            "security_protocol": protocol,
            "error": read.as_ref().err(),
        }));
    }
    Ok(if is_json { format!("{:#}\n", Value::from(entries)) } else { table.render(false, None) })
}

fn show(store: &Store, name: Option<String>, is_json: bool) -> Result<String, String> {
    let name = selection::selected(name)?;
    let name = name.ok_or("no profile is in use; name one from uringlog profile list")?;
    let profile = store.read(&name)?;
    let file = profile.path.display().to_string();
    let shown = profile.shown();
    if is_json {
        return Ok(format!("{:#}\n", json!({"name": name, "file": file, "settings": shown})));
    }
    let lines = shown.iter().map(|(name, value)| printable(&format!("{name} = {value}")) + "\n");
    Ok(format!("profile {name} in {file}\n{}", lines.collect::<String>()))
}
