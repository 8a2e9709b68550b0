//! Makes the commands that a message suggests connect as the running command did.
//!
//! The options are added when a line is printed, because many sentences also appear in JSON or come
//! from a broker. [`commands`] finds the commands in a line.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::parser::ValueSource;

use super::args::Bootstrap;
use super::args::connection::Origins;
use crate::config::commands;
use crate::internals::shell::shell_word;

/// A process runs one command, so it has one connection.
static CONNECTION: OnceLock<Connection> = OnceLock::new();

struct Connection {
    /// The connection options from the command line, each with a space before it. Those from
    /// environment variables are left out, because a pasted command inherits the variables.
    options: String,
    /// The broker's address alone, for a command that needs another user's login.
    address: String,
    /// Whether the options or a profile give an address. A server's own address may not be the one
    /// by which this client reaches it, and the profile would not apply to it.
    has_address: bool,
    profile_file: Option<PathBuf>,
}

/// Records the connection of the running command, after its profile has been applied.
pub(super) fn remember(server: &Bootstrap, origins: Origins) {
    let file = server.command_config.as_ref().map(|path| path.to_string_lossy());
    let mut options = String::new();
    for (name, origin, value) in [
        ("-b", origins.bootstrap, Some(server.bootstrap.as_str())),
        ("--profile", origins.profile, server.profile.as_deref()),
        ("--command-config", origins.command_config, file.as_deref()),
    ] {
        if let (Some(ValueSource::CommandLine), Some(value)) = (origin, value) {
            let joint = if value.starts_with('-') { '=' } else { ' ' };
            options += &format!(" {name}{joint}{}", shell_word(value));
        }
    }
    // `--command-config` overrides the security settings of a profile.
    let profile_file = match &server.loaded {
        Some(profile) if file.is_none() => Some(profile.path.clone()),
        _ => None,
    };
    let is_typed = [origins.bootstrap, origins.profile].contains(&Some(ValueSource::CommandLine));
    let address =
        if is_typed { format!(" -b {}", shell_word(&server.bootstrap)) } else { String::new() };
    let has_address = is_typed || server.loaded.is_some();
    CONNECTION.get_or_init(|| Connection { options, address, has_address, profile_file });
}

/// The file of the profile that supplies the running command's TLS and SASL settings.
pub(super) fn profile_file() -> Option<&'static Path> {
    CONNECTION.get()?.profile_file.as_deref()
}

/// Adds the typed connection options to each client command that the line suggests. In a server,
/// the commands get the server's address or directory instead.
pub(super) fn with_connection(line: &str) -> String {
    match CONNECTION.get() {
        Some(connection) => connection.add_to(line),
        None => commands::complete_for_log(line).into_owned(),
    }
}

impl Connection {
    fn add_to(&self, line: &str) -> String {
        let edited = commands::edit_commands(line, |command| {
            if !command.connects() {
                return;
            }
            if self.has_address {
                command.remove_address();
            }
            // Only a denial suggests this command, and a denied user can't grant the right.
            let addition = if command.is(&["acl", "add"]) { &self.address } else { &self.options };
            command.words.extend(addition.strip_prefix(' ').map(str::to_owned));
        });
        edited.into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_options(line: &str, options: &str) -> String {
        let has_address = options.starts_with(" -b");
        let options = options.to_owned();
        Connection { options, address: String::new(), has_address, profile_file: None }.add_to(line)
    }

    #[test]
    fn options_go_where_the_command_accepts_them() {
        for line in [
            "`uringlog cluster@` and `uringlog group list@` show all",
            "keep them: uringlog config set topic/t retention.ms=-1@; more",
            "echo a | uringlog produce t@",
            "  uringlog transaction abort@ -- '-a b'",
            r"run: uringlog group reset 'a -- `;'\''b' --execute@",
            "run `uringlog cluster accept` or: uringlog profile list",
        ] {
            assert_eq!(with_options(&line.replace('@', ""), " @"), line.replace('@', " @"));
        }
    }

    #[test]
    fn a_typed_address_replaces_that_of_the_server() {
        let line = |options| format!("run: uringlog group reset --execute{options} -- -g");
        assert_eq!(with_options(&line(" -b own:1"), " -b typed:2"), line(" -b typed:2"));
        assert_eq!(with_options(&line(" -b own:1"), ""), line(" -b own:1"));
    }
}
