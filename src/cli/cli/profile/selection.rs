//! Chooses the profile of a client command, and merges it with options and variables.

use clap::parser::ValueSource;

use super::store::Store;
use crate::cli::args::Bootstrap;
use crate::cli::args::connection::{Origins, parse_bootstrap};
use crate::cli::output::say;

/// Fills in `server` from its profile. Returns a note to print if the command fails.
///
/// Options override variables, and `--profile` is an option: a forgotten URINGLOG_BOOTSTRAP must
/// not redirect a command that names its cluster.
pub(in crate::cli) fn apply(
    server: &mut Bootstrap,
    origins: Origins,
) -> Result<Option<String>, String> {
    let typed = Some(ValueSource::CommandLine);
    let is_typed = origins.profile == typed;
    // The file's credentials may be another cluster's, so they don't go to the profile's address.
    if server.command_config.is_some() && !is_typed {
        return Ok(None);
    }
    let keeps_address = if is_typed { origins.bootstrap == typed } else { origins.has_address() };
    // If an address is given and `--profile` is not, the profile is used only if it lists that
    // address.
    let is_optional = keeps_address && !is_typed;
    let read = |name: String| Store::find()?.read(&name).map(|profile| (name, profile));
    let found = selected(server.profile.clone()).and_then(|name| name.map(read).transpose());
    let (name, profile) = match found {
        Ok(Some(found)) => found,
        Ok(None) => return Ok(None),
        Err(why) if is_optional => {
            say(&format!("warning: no profile is used: {why}"));
            return Ok(None);
        }
        Err(why) => return Err(why),
    };
    if is_optional && !is_subset(&server.bootstrap, profile.address()) {
        return Ok(Some(format!(
            "profile {name} was not used, because -b or URINGLOG_BOOTSTRAP gives another address"
        )));
    }
    if !keeps_address {
        server.bootstrap = profile.address().to_owned();
    }
    if is_typed && origins.command_config != typed {
        server.command_config = None;
    }
    let part = if server.command_config.is_some() { ", but not its TLS and SASL" } else { "" };
    let note = format!("this command used profile {name} ({}){part}", profile.path.display());
    server.loaded = Some(Box::new(profile));
    Ok(Some(note))
}

/// The given name, or else the default profile's name. An empty name selects no profile.
pub(super) fn selected(given: Option<String>) -> Result<Option<String>, String> {
    match given {
        Some(name) if name.is_empty() => Ok(None),
        Some(name) => Ok(Some(name)),
        None => Store::find().map_or(Ok(None), |store| store.default_name()),
    }
}

/// Whether every given address is a saved address. Host names are not resolved.
fn is_subset(given: &str, saved: &str) -> bool {
    let is_saved =
        |address: &str| saved.split(',').any(|entry| entry.eq_ignore_ascii_case(address));
    parse_bootstrap(given).is_ok_and(|given| given.split(',').all(is_saved))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_unsaved_address_is_enough_to_withhold_the_credentials() {
        let given = ["B", "b:9092,a:1", "a:1,c:1", "a:2"];
        assert_eq!(
            given.map(|addresses| is_subset(addresses, "a:1,b:9092")),
            [true, true, false, false]
        );
    }
}
