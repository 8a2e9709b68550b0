//! `uringlog quota`.

use clap::{Args, Subcommand};

use super::clients::Server;
use super::maintenance::parse_limit;
use super::parse_pair;
use crate::broker::clients::quota::{CONSUMER_BYTE_RATE, PRODUCER_BYTE_RATE};
use crate::cli::output::float;

const BYTE_RATES: [&str; 2] = [PRODUCER_BYTE_RATE, CONSUMER_BYTE_RATE];
/// The only quota that applies to IP addresses.
pub const CONNECTION_RATE: &str = "connection_creation_rate";
/// The quotas that uringlog does not always enforce, each with the brokers that do.
pub const NOT_ENFORCED: [(&str, &str); 2] = [
    ("request_percentage", "Apache Kafka's brokers"),
    ("controller_mutation_rate", "the brokers of a cluster"),
];

/// `uringlog quota`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Quota {
    /// List all quotas, or those that name a user, client id or address.
    #[command(alias = "describe")]
    List {
        /// The clients that the quotas apply to.
        #[command(flatten)]
        entity: Entity,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Set quotas of a user, a client id, both together, or an address. They hold per broker.
    #[command(aliases = ["add", "alter"])]
    Set {
        /// The clients that the quotas apply to.
        #[command(flatten)]
        entity: Entity,
        /// producer_byte_rate or consumer_byte_rate, such as 10MB a second; for an address,
        /// connection_creation_rate. Only Apache Kafka's brokers enforce request_percentage, and
        /// only a cluster enforces controller_mutation_rate.
        #[arg(value_name = "NAME=VALUE", value_parser = parse_quota, required = true)]
        #[arg(value_delimiter = ',')]
        quotas: Vec<(String, f64)>,
        /// Let the broker validate the change without applying it.
        #[arg(long)]
        dry_run: bool,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Delete quotas of a user, a client id, both together, or an address.
    #[command(aliases = ["remove", "unset"])]
    Delete {
        /// The clients that the quotas apply to.
        #[command(flatten)]
        entity: Entity,
        /// The quotas [default: all that it has].
        #[arg(value_name = "NAME", value_delimiter = ',')]
        names: Vec<String>,
        /// Let the broker validate the change without applying it.
        #[arg(long)]
        dry_run: bool,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
}

/// The clients that a quota applies to.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Entity {
    /// A user, without the User: of ACLs.
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    pub user: Option<String>,
    /// Each user that has no quota of its own.
    #[arg(long, alias = "user-defaults", conflicts_with = "user")]
    pub default_user: bool,
    /// The clients with this client.id.
    #[arg(long, alias = "client", value_name = "ID", value_parser = parse_name)]
    pub client_id: Option<String>,
    /// Each client id that has no quota of its own.
    #[arg(long, alias = "client-defaults", conflicts_with = "client_id")]
    pub default_client_id: bool,
    /// An IP address.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_name,
          conflicts_with_all = ["user", "default_user", "client_id", "default_client_id"])]
    pub ip: Option<String>,
    /// Each address that has no quota of its own.
    #[arg(long, alias = "ip-defaults",
          conflicts_with_all = ["user", "default_user", "client_id", "default_client_id", "ip"])]
    pub default_ip: bool,
}

/// `quota list` shows a default as `<default>`, which would be an ordinary name here.
fn parse_name(text: &str) -> Result<String, &'static str> {
    match text {
        "" => Err("the name is empty"),
        "<default>" => {
            Err("for a default, use --default-user, --default-client-id or --default-ip")
        }
        _ => Ok(text.to_owned()),
    }
}

fn parse_quota(text: &str) -> Result<(String, f64), String> {
    let (name, value) = parse_pair(text)?;
    if BYTE_RATES.contains(&name.as_str()) {
        return Ok((name, float(parse_limit(&value)?)));
    }

    let mut known_names = BYTE_RATES.to_vec();
    known_names.push(CONNECTION_RATE);
    known_names.extend(NOT_ENFORCED.map(|(quota, _enforced_by)| quota));
    if !known_names.contains(&name.as_str()) {
        return Err(format!("the quotas are {}", known_names.join(", ")));
    }
    match value.trim().parse::<f64>() {
        Ok(number) if number.is_finite() && number > 0.0 => Ok((name, number)),
        _ => Err("the value must be a number above 0".to_owned()),
    }
}
