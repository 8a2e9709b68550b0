//! `uringlog user`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::clients::Server;
use crate::security::protocol::Mechanism;
use crate::security::scram::{self, Scram};

/// `uringlog user`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum User {
    /// Add a user, or give one a new password.
    ///
    /// The password is read from --password-file, URINGLOG_NEW_PASSWORD, a prompt or standard
    /// input, in that order. Only a salted hash is sent to the broker.
    #[command(aliases = ["create", "set"])]
    Add {
        /// Who.
        #[command(flatten)]
        account: Account,
        /// File with the password as its one line.
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// Rounds of hashing, 4096 to 16384.
        #[arg(long, value_name = "N", default_value_t = 4096,
              value_parser = clap::value_parser!(i32).range(4096..=16384))]
        iterations: i32,
    },
    /// List users and their mechanisms.
    List(Server),
    /// Delete a user's credentials, which closes its connections. Its ACLs stay.
    #[command(alias = "remove")]
    Delete(Account),
}

/// A user's credentials on a server.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Account {
    /// The user; ACLs call it User:NAME.
    #[arg(value_parser = parse_name)]
    pub name: String,
    /// SCRAM-SHA-256 or SCRAM-SHA-512 [default: both].
    #[arg(long, value_parser = parse_mechanism)]
    pub mechanism: Option<Scram>,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}

fn parse_name(text: &str) -> Result<String, String> {
    if !(1..=scram::USER_BYTES_MAX).contains(&text.len()) {
        return Err(format!("a name has 1 to {} bytes", scram::USER_BYTES_MAX));
    }
    Ok(text.to_owned())
}

fn parse_mechanism(text: &str) -> Result<Scram, &'static str> {
    match Mechanism::named(text) {
        Some(Mechanism::Scram(scram)) => Ok(scram),
        _ => Err("a broker stores users for SCRAM-SHA-256 and SCRAM-SHA-512 only"),
    }
}
