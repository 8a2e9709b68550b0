//! `uringlog profile create`.

use std::path::Path;

use super::settings::{self, ADDRESS, MECHANISM, PASSWORD, PROTOCOL, Profile, Settings, USER};
use super::store::{self, Store};
use crate::cli::args::connection::parse_bootstrap;
use crate::cli::args::profile::CreateProfile;
use crate::cli::{command_config, user};
use crate::config::read_client_properties;
use crate::security::protocol::SecurityProtocol;

/// Checks and saves the profile, and returns the text to print.
pub(super) fn run(store: &Store, options: &CreateProfile) -> Result<String, String> {
    let name = &options.name;
    let path = store.path(&options.name);
    let place = path.display().to_string();
    if path.exists() && !options.force {
        return Err(format!("profile {name} exists; edit {place}, or replace it with --force"));
    }
    let mut settings = match &options.command_config {
        Some(file) => of_file(file).map_err(|why| format!("--command-config {file:?}: {why}"))?,
        None => of_options(options)?,
    };
    let address = options.bootstrap.as_ref().or(settings.get(ADDRESS));
    let address =
        parse_bootstrap(address.ok_or("the file has no bootstrap.servers; add -b HOST")?)?;
    settings.insert(ADDRESS.to_owned(), address);
    let here = std::env::current_dir().map_err(|error| format!("no working directory: {error}"))?;
    settings::make_paths_absolute(&mut settings, &here);
    let profile = Profile { path, settings };
    check(&profile)?;
    store::write(&profile.path, &profile.text())?;
    let next = if options.is_default {
        super::set_default(store, Some(name))?
    } else {
        format!("select it with --profile {name}, or with: uringlog profile use {name}\n")
    };
    Ok(format!("created profile {name} in {place}\n{next}"))
}

/// Reads the settings from a `--command-config` file. The file may be an application's, so settings
/// that are not about the connection are dropped.
fn of_file(path: &Path) -> Result<Settings, String> {
    let mut settings = read_client_properties(path).map_err(|error| error.to_string())?;
    if settings.is_empty() {
        return Err("the file has no settings".to_owned());
    }
    settings.retain(|name, _| settings::is_known(name));
    // Placeholders are only checked, so that the secrets that they name are not copied.
    command_config::fill_placeholders(&mut settings.clone())?;
    Ok(settings)
}

fn of_options(options: &CreateProfile) -> Result<Settings, String> {
    let has_tls = options.tls || options.tls_ca.is_some() || options.tls_cert.is_some();
    let has_sasl = options.user.is_some();
    let password = || user::password(options.password_file.as_deref(), "URINGLOG_SASL_PASSWORD");
    let all = [
        (PROTOCOL, Some(SecurityProtocol { has_tls, has_sasl }.name().to_owned())),
        ("ssl.ca.location", options.tls_ca.clone()),
        ("ssl.certificate.location", options.tls_cert.clone()),
        ("ssl.key.location", options.tls_key.clone()),
        (MECHANISM, has_sasl.then(|| options.mechanism.to_uppercase())),
        (USER, options.user.clone()),
        (PASSWORD, has_sasl.then(password).transpose()?),
    ];
    Ok(all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect())
}

/// Loads the settings as a client would, except that the password may come later from a variable.
fn check(profile: &Profile) -> Result<(), String> {
    let mut settings = profile.resolved()?;
    if settings.contains_key(PROTOCOL) {
        settings.entry(PASSWORD.to_owned()).or_default();
    }
    command_config::settings(settings).map(drop)
}
