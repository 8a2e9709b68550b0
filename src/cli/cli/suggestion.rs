//! Makes the commands that a message suggests connect as the running command did.
//!
//! The options are added when a line is printed, because many sentences also appear in JSON or come
//! from a broker. A message puts its command in backticks, or at the end of a clause after a colon.

use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

use clap::parser::ValueSource;
use regex::{Captures, Regex};

use super::args::Bootstrap;
use super::args::connection::Origins;
use crate::coordinator::group::beyond_end::shell_word;

/// A process runs one command, so it has one connection.
static CONNECTION: OnceLock<Connection> = OnceLock::new();

/// Matches a suggested command. Its three groups are the delimiter before the command, the command
/// up to the place where options can be added, and the text that ends it.
static COMMAND: LazyLock<Regex> = LazyLock::new(|| {
    let names =
        "acl|cluster|config|consume|forward|group|offsets|produce|quota|topic|transaction|user";
    let word = r"(?:[^ '`;()\\]|\\'|'[^']*')+";
    let command = format!("uringlog (?:{names})(?: {word})*?");
    Regex::new(&format!(r"(^ *|[:|] |`)({command})((?: -- {word})?(?:[`;)]| \(|$))"))
        .expect("the pattern is constant")
});

/// The subcommands of `cluster` and `config` that have no connection options.
const OFFLINE: [&str; 6] = ["accept", "check", "found", "image", "leave", "seed"];

struct Connection {
    /// The connection options from the command line, each with a space before it. Those from
    /// environment variables are left out, because a pasted command inherits the variables.
    options: String,
    /// The broker's address alone, for a command that needs another user's login.
    address: String,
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
    CONNECTION.get_or_init(|| Connection { options, address, profile_file });
}

/// The file of the profile that supplies the running command's TLS and SASL settings.
pub(super) fn profile_file() -> Option<&'static Path> {
    CONNECTION.get()?.profile_file.as_deref()
}

/// Adds the typed connection options to each client command that the line suggests.
pub(super) fn with_connection(line: &str) -> String {
    match CONNECTION.get() {
        Some(connection) if line.contains("uringlog ") => {
            with_options(line, &connection.options, &connection.address)
        }
        _ => line.to_owned(),
    }
}

fn with_options(line: &str, options: &str, address: &str) -> String {
    let add = |captures: &Captures<'_>| {
        let before = &captures[1];
        let command = &captures[2];
        let after = &captures[3];
        let words: Vec<_> = command.split(' ').collect();
        let addition = match words[..] {
            [_, "cluster" | "config", name, ..] if OFFLINE.contains(&name) => "",
            // Only a denial suggests this command, and a denied user can't grant the right.
            [_, "acl", "add", ..] => address,
            _ => options,
        };
        // A server's own address may not be the one by which this client reaches it.
        let command = match command.rsplit_once(" -b ") {
            Some((rest, _)) if words[1] == "forward" && addition.starts_with(" -b") => rest,
            _ => command,
        };
        format!("{before}{command}{addition}{after}")
    };
    COMMAND.replace_all(line, add).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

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
            assert_eq!(with_options(&line.replace('@', ""), "@", ""), line);
        }
    }

    #[test]
    fn a_typed_address_replaces_that_of_the_server() {
        let line = |options| format!("run: uringlog forward skip t --offset 1{options}");
        assert_eq!(with_options(&line(" -b own:1"), " -b typed:2", ""), line(" -b typed:2"));
        assert_eq!(with_options(&line(" -b own:1"), "", ""), line(" -b own:1"));
    }
}
