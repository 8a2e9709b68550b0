//! `uringlog profile`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::connection::parse_bootstrap;

const NAME_BYTES_MAX: usize = 64;

/// `uringlog profile`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum ProfileCommand {
    /// Save a connection under a name, without contacting the broker.
    ///
    /// With --user, the password is read from --password-file, URINGLOG_SASL_PASSWORD, a prompt or
    /// standard input, in that order. It is saved unencrypted, in a file that only you can read.
    #[command(aliases = ["add", "save"])]
    Create(Box<CreateProfile>),
    /// Make a profile the default for all client commands.
    #[command(aliases = ["select", "switch"])]
    Use {
        /// Name of the profile.
        #[arg(value_parser = parse_name, required_unless_present = "none")]
        name: Option<String>,
        /// Stop using a default profile.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the profiles.
    #[command(visible_alias = "ls")]
    List {
        /// Print JSON instead of a table.
        #[arg(long)]
        json: bool,
    },
    /// Show a profile's file and settings, with secrets hidden.
    #[command(aliases = ["describe", "print", "info", "current"])]
    Show {
        /// Name of the profile; without a name, the default profile is shown.
        #[arg(env = "URINGLOG_PROFILE")]
        name: Option<String>,
        /// Print JSON instead of text.
        #[arg(long)]
        json: bool,
    },
    /// Delete a profile.
    #[command(visible_alias = "rm", alias = "remove")]
    Delete {
        /// Name of the profile.
        #[arg(value_parser = parse_name)]
        name: String,
    },
}

/// `uringlog profile create`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct CreateProfile {
    /// Name of the profile.
    #[arg(value_parser = parse_name)]
    pub name: String,
    /// Comma-separated addresses of brokers [default: bootstrap.servers in --command-config].
    #[arg(long, short, value_name = "HOST:PORT", value_parser = parse_bootstrap,
          aliases = ["bootstrap-server", "bootstrap-servers", "brokers", "server"],
          required_unless_present = "command_config")]
    pub bootstrap: Option<String>,
    /// Copy the connection settings from the properties file of a Java or librdkafka client.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["tls", "tls_ca", "tls_cert", "tls_key"])]
    #[arg(conflicts_with_all = ["user", "password_file", "mechanism"])]
    pub command_config: Option<PathBuf>,
    /// Connect with TLS, and trust the system's certificate authorities.
    #[arg(long)]
    pub tls: bool,
    /// Connect with TLS, and trust the certificates in this PEM file.
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<String>,
    /// Connect with TLS, and present the client certificate in this PEM file.
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<String>,
    /// PEM file with the private key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<String>,
    /// Log in with SASL as this user.
    #[arg(long, alias = "username", value_name = "NAME")]
    pub user: Option<String>,
    /// Copy the password from this file.
    #[arg(long, value_name = "FILE", requires = "user")]
    pub password_file: Option<PathBuf>,
    /// SASL mechanism; for OAUTHBEARER, use --command-config.
    #[arg(long, alias = "sasl-mechanism", requires = "user", ignore_case = true,
          default_value = "SCRAM-SHA-512",
          value_parser = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"])]
    pub mechanism: String,
    /// Also make this profile the default.
    #[arg(long = "use", aliases = ["select", "default"])]
    pub is_default: bool,
    /// Replace an existing profile of this name.
    #[arg(long)]
    pub force: bool,
}

/// A name becomes part of a file's name, and of commands that are printed for a shell.
pub(in crate::cli) fn parse_name(text: &str) -> Result<String, String> {
    let is_legal = |character: char| character.is_alphanumeric() || "-_.@".contains(character);
    let is_valid = text.len() <= NAME_BYTES_MAX
        && text.starts_with(char::is_alphanumeric)
        && text.chars().all(is_legal);
    if !is_valid {
        return Err(format!(
            "a profile's name has up to {NAME_BYTES_MAX} bytes of letters, digits, '-', '_', '.' \
             and '@', and begins with a letter or digit"
        ));
    }
    Ok(text.to_owned())
}
