//! The connection options, which all client commands share.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};

use super::admin::{ClusterCommand, LiveCluster, LiveConfig};
use super::forward::Forward;
use super::quota::Quota;
use super::user::User;
use super::{
    ADDRESS_DEFAULT, Acl, Bench, Cluster, Command, Config, Group, HostPort, Server, Topic,
    Transaction,
};
use crate::cli::command_config;
use crate::cli::profile::Profile;
use crate::client::{Client, ClientError, ClientOptions, Security};

const HEADING: &str = "Connection";

/// Where to find a server.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Bootstrap {
    /// Address of a broker; a host or a port alone is enough. A comma-separated list is tried in
    /// order.
    // The last one counts, so that an address can be appended to a command that a server suggests.
    #[arg(long, short = 'b', overrides_with = "bootstrap",
          value_name = "HOST:PORT", env = "URINGLOG_BOOTSTRAP",
          visible_alias = "bootstrap-server", help_heading = HEADING,
          aliases = ["bootstrap-servers", "broker-list", "brokers"],
          default_value = ADDRESS_DEFAULT, value_parser = parse_bootstrap)]
    pub bootstrap: String,
    /// Properties file of a Kafka client: security.protocol, ssl.*, sasl.*, client.id.
    #[arg(long, value_name = "FILE", env = "URINGLOG_COMMAND_CONFIG", help_heading = HEADING,
          aliases = ["producer.config", "consumer.config"])]
    pub command_config: Option<PathBuf>,
    /// Named connection to use instead of the default profile; an empty name selects none.
    #[arg(long, value_name = "NAME", env = "URINGLOG_PROFILE", help_heading = HEADING,
          aliases = ["context", "connection"])]
    pub profile: Option<String>,
    /// The profile that supplies TLS and SASL, unless `command_config` is set.
    #[arg(skip)]
    pub(in crate::cli) loaded: Option<Box<Profile>>,
}

/// For each connection option, whether it comes from the command line, a variable or a default.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(in crate::cli) struct Origins {
    pub bootstrap: Option<ValueSource>,
    pub command_config: Option<ValueSource>,
    pub profile: Option<ValueSource>,
}

impl Bootstrap {
    /// Connects a client.
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub async fn connect(&self) -> Result<Client, ClientError> {
        let (options, security) = self.settings()?;
        Client::connect_secured(&self.bootstrap, options, security).await
    }

    /// Reads the client's settings. `--command-config` may be a pipe, which can be read only once.
    pub(in crate::cli) fn settings(&self) -> Result<(ClientOptions, Security), ClientError> {
        match (&self.command_config, &self.loaded) {
            (Some(path), _) => command_config::read(path, &self.bootstrap),
            (None, Some(profile)) => {
                profile.resolved().and_then(command_config::settings).map_err(ClientError::Argument)
            }
            (None, None) => Ok(Default::default()),
        }
    }

    /// Whether a file or a profile says how to connect.
    pub(in crate::cli) fn has_settings(&self) -> bool {
        self.command_config.is_some() || self.loaded.is_some()
    }
}

impl Origins {
    /// Reads the origins from the matches of a client command.
    pub(super) fn of(mut matches: &ArgMatches) -> Origins {
        while let Some((_, subcommand_matches)) = matches.subcommand() {
            matches = subcommand_matches;
        }
        Origins {
            bootstrap: matches.value_source("bootstrap"),
            command_config: matches.value_source("command_config"),
            profile: matches.value_source("profile"),
        }
    }

    /// Whether `--bootstrap` or its variable is given.
    pub fn has_address(self) -> bool {
        self.bootstrap != Some(ValueSource::DefaultValue)
    }
}

impl Command {
    /// The connection options, if this is a client command.
    pub(in crate::cli) fn connection(&mut self) -> Option<&mut Bootstrap> {
        let server = match self {
            Command::Produce(options) => return Some(&mut options.server),
            Command::Consume(options) => return Some(&mut options.server),
            Command::Topic(
                Topic::List { server, .. }
                | Topic::Describe { server, .. }
                | Topic::Delete { server, .. }
                | Topic::AddPartitions { server, .. }
                | Topic::Alter { server, .. }
                | Topic::Trim { server, .. },
            )
            | Command::Group(
                Group::List { server, .. }
                | Group::Describe { server, .. }
                | Group::Members { server, .. }
                | Group::Delete { server, .. }
                | Group::DeleteOffsets { server, .. },
            )
            | Command::Config(Config::Live(
                LiveConfig::Describe { server, .. }
                | LiveConfig::Set { server, .. }
                | LiveConfig::Unset { server, .. },
            ))
            | Command::Quota(
                Quota::List { server, .. }
                | Quota::Set { server, .. }
                | Quota::Delete { server, .. },
            )
            | Command::Transaction(Transaction::Describe { server, .. })
            | Command::Forward(Forward::Status(server) | Forward::Drain { server, .. })
            | Command::Acl(Acl::List { server, .. })
            | Command::User(User::List(server)) => server,
            Command::Topic(Topic::Create(options)) => &mut options.server,
            Command::Forward(Forward::Skip(options)) => &mut options.server,
            Command::Group(Group::Reset(options)) => &mut options.server,
            Command::Transaction(Transaction::List(options)) => &mut options.server,
            Command::Transaction(Transaction::Abort(options)) => &mut options.server,
            Command::Acl(Acl::Add(change) | Acl::Remove { change, .. }) => &mut change.server,
            Command::User(User::Add { account, .. } | User::Delete(account)) => &mut account.server,
            Command::Bench(Bench::Produce(options)) => &mut options.server,
            Command::Bench(Bench::Consume(options)) => &mut options.server,
            Command::Offsets(options) => &mut options.server,
            Command::Health(options) => &mut options.server,
            Command::Top(options) => &mut options.server,
            Command::Cluster(command) => server_of_cluster(command)?,
            Command::Config(Config::Check(_))
            | Command::Serve(_)
            | Command::Recover(_)
            | Command::Backup(_)
            | Command::Restore(_)
            | Command::Remote(_)
            | Command::Profile(_)
            | Command::Completions(_)
            | Command::Man(_)
            | Command::Doctor(_)
            | Command::Dump(_)
            | Command::Verify(_)
            | Command::Explain(_)
            | Command::Repair(_)
            | Command::DecodeFlat(_) => return None,
        };
        Some(&mut server.server)
    }
}

fn server_of_cluster(command: &mut ClusterCommand) -> Option<&mut Server> {
    let Some(action) = &mut command.action else { return Some(&mut command.status.server) };
    Some(match action {
        Cluster::Live(
            LiveCluster::Describe { server }
            | LiveCluster::Features { server }
            | LiveCluster::ApiVersions { server, .. }
            | LiveCluster::LogDirs { server, .. },
        ) => server,
        Cluster::Live(LiveCluster::Status(options)) => &mut options.server,
        Cluster::Live(LiveCluster::Health(options)) => &mut options.server,
        Cluster::Reassign(options) => &mut options.server,
        Cluster::Rebalance(options) => &mut options.server,
        Cluster::Elect(options) => &mut options.server,
        Cluster::Unregister(options) => &mut options.server,
        Cluster::Image(_) | Cluster::Convert(_) => return None,
    })
}

/// Parses a comma-separated list of addresses, and returns it with each address as `HOST:PORT`.
pub(in crate::cli) fn parse_bootstrap(text: &str) -> Result<String, String> {
    let default = ADDRESS_DEFAULT.parse::<HostPort>().map_err(|error| error.to_string())?;
    let mut addresses = Vec::new();
    for entry in text.split(',') {
        let address = complete_address(entry.trim(), &default);
        address.parse::<HostPort>().map_err(|error| error.to_string())?;
        addresses.push(address);
    }
    Ok(addresses.join(","))
}

/// Removes the scheme `PLAINTEXT://`, and takes a missing host or port from `default`.
fn complete_address(text: &str, default: &HostPort) -> String {
    let address = match text.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("PLAINTEXT") => rest,
        _ => text,
    };
    let is_port_only = address.parse::<u64>().is_ok();
    // The colons of an IPv6 address are inside brackets.
    let is_host_only = address.ends_with(']') || !address.contains(':');
    if is_port_only {
        format!("{}:{address}", default.host)
    } else if is_host_only {
        format!("{address}:{}", default.port)
    } else {
        address.to_owned()
    }
}
