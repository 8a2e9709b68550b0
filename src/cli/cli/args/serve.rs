//! `uringlog serve` and `recover`, and where their settings come from.

use std::path::PathBuf;

use clap::builder::{BoolishValueParser, RangedU64ValueParser};
use clap::{ArgAction, Args, FromArgMatches, ValueEnum};

use crate::broker::metadata::placement::SHARDS_MAX;
use crate::cli::logging::LogFormat;
use crate::config::{HostPort, ServerConfig, Sources};
use crate::log::config::Durability;
use crate::server;
use crate::server::memory;
use crate::units::u64_of;

/// `uringlog serve`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Serve {
    /// Data directory, which is created if necessary [default: log.dirs in the configuration, or
    /// ./data].
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Address for Kafka clients. A host name stands for all of its addresses, and port 0 picks a
    /// free port [default: 127.0.0.1:9092].
    #[arg(long, value_name = "[HOST:]PORT", value_parser = HostPort::or_port)]
    pub listen: Option<HostPort>,
    /// Short for --listen 127.0.0.1:PORT.
    #[arg(long, conflicts_with = "listen")]
    pub port: Option<u16>,
    /// Address that the broker advertises to clients [default: the --listen address].
    #[arg(long, value_name = "[HOST:]PORT", value_parser = HostPort::or_port)]
    pub advertise: Option<HostPort>,
    /// Join the cluster of these Apache Kafka controllers, separated by commas. The broker then
    /// leads and replicates partitions like any other broker.
    #[arg(long, value_name = "[HOST:]PORT")]
    pub join: Option<String>,
    /// This broker's id, which must be unique in a cluster [default: 1 on a standalone server].
    #[arg(long, value_name = "ID", allow_negative_numbers = true)]
    pub node_id: Option<i32>,
    /// This broker's rack or zone in a cluster.
    #[arg(long, value_name = "NAME")]
    pub rack: Option<String>,
    /// Number of shards: threads that share the partitions [default: one per CPU, at most 8].
    #[arg(long, value_name = "N", value_parser = shards())]
    pub shards: Option<usize>,
    /// Storage engine [default: auto].
    #[arg(long, value_enum)]
    pub engine: Option<EngineChoice>,
    /// Where records must be before they are acknowledged [default: device, unless the
    /// configuration says otherwise].
    #[arg(long, value_enum)]
    pub durability: Option<DurabilityChoice>,
    /// Configuration file: TOML, or Kafka's server.properties.
    #[arg(long, value_name = "FILE", env = "URINGLOG_CONFIG")]
    pub config: Option<PathBuf>,
    /// Settings that override the file.
    #[command(flatten)]
    pub overrides: Overrides,
    /// Address of the monitoring port, which serves the status page, /metrics, /livez and /readyz.
    #[arg(long, value_name = "[HOST:]PORT", value_parser = HostPort::or_port)]
    pub http: Option<HostPort>,
    /// File with the token that the monitoring port requires, except for health checks [default:
    /// the token in URINGLOG_HTTP_TOKEN, or none].
    #[arg(long, value_name = "FILE", env = "URINGLOG_HTTP_TOKEN_FILE")]
    pub http_token_file: Option<String>,
    /// Address of the REST port, for writing and reading records over HTTP. It uses the TLS
    /// settings and logins of the Kafka port.
    #[arg(long, value_name = "[HOST:]PORT")]
    pub rest: Option<String>,
    /// Bucket for the older records of topics that have remote.storage.enable=true. Keys and the
    /// endpoint come from the configuration, or from the usual AWS_* variables and files.
    #[arg(long, value_name = "s3://BUCKET/PREFIX")]
    pub remote: Option<String>,
    /// Forward all topics to the Kafka cluster with these brokers, separated by commas, and keep
    /// each record until it has arrived. The settings uringlog.forward.* choose topics and login.
    #[arg(long, value_name = "HOST:PORT")]
    pub forward: Option<String>,
    /// Accept less security than the directory's earlier server had. Without this option, such a
    /// start is refused. Give it once: later starts are compared with this one.
    #[arg(long)]
    pub allow_less_security: bool,
    /// Level of the log on standard error [default: the filter in RUST_LOG, or else warnings, the
    /// audit log and deletions by retention].
    #[arg(long, value_name = "LEVEL", env = "URINGLOG_LOG_LEVEL", ignore_case = true,
          value_parser = ["off", "error", "warn", "info", "debug", "trace"])]
    pub log_level: Option<String>,
    /// Format of log lines. Under systemd, each line also carries its priority.
    #[arg(long, value_enum, value_name = "FORMAT", env = "URINGLOG_LOG_FORMAT", ignore_case = true,
          default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
    /// Log more: -v is info (topics, recovery, the commit journal), -vv debug, -vvv trace.
    #[arg(long, short, action = ArgAction::Count)]
    pub verbose: u8,
}

/// `uringlog recover`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Recover {
    /// Data directory.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// Number of threads that recover [default: one per CPU, at most 8].
    #[arg(long, value_name = "N", value_parser = shards())]
    pub shards: Option<usize>,
    /// Storage engine [default: auto].
    #[arg(long, value_enum)]
    pub engine: Option<EngineChoice>,
    /// Configuration file, as for serve.
    #[arg(long, value_name = "FILE", env = "URINGLOG_CONFIG")]
    pub config: Option<PathBuf>,
    /// Settings that override the file.
    #[command(flatten)]
    pub overrides: Overrides,
}

/// Settings beside the configuration file.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Overrides {
    /// A setting, which overrides the file and the environment. Times and sizes may have units, as
    /// in 7d or 10GiB. May be repeated.
    #[arg(long, alias = "override", value_name = "NAME=VALUE")]
    pub set: Vec<String>,
    /// Read settings from variables as Kafka's container images do: KAFKA_LOG_RETENTION_HOURS,
    /// KAFKA_CFG_NUM_PARTITIONS.
    #[arg(long, env = "URINGLOG_KAFKA_ENV", value_parser = BoolishValueParser::new())]
    pub kafka_env: bool,
}

/// `--engine`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum EngineChoice {
    /// Use io_uring if it is available, and plain files otherwise.
    Auto,
    /// Use io_uring, and fail if it is not available.
    Uring,
    /// Ordinary system calls.
    PlainFile,
}

/// `--durability`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum DurabilityChoice {
    /// On the device.
    Device,
    /// In the page cache, as with Kafka's defaults.
    PageCache,
}

impl std::convert::From<DurabilityChoice> for Durability {
    fn from(choice: DurabilityChoice) -> Durability {
        match choice {
            DurabilityChoice::Device => Durability::Device,
            DurabilityChoice::PageCache => Durability::PageCache,
        }
    }
}

impl Overrides {
    /// Returns the sources of settings: `file`, the process's environment and these overrides.
    pub fn sources(&self, file: Option<PathBuf>) -> Sources {
        let environment = std::env::vars_os()
            .map(|(name, value)| (name.to_string_lossy().into_owned(), value))
            .collect();
        Sources {
            file,
            environment,
            reads_kafka_variables: self.kafka_env,
            set: self.set.clone(),
            cgroup_bytes: memory::cgroup_limit(),
            ..Sources::default()
        }
    }
}

impl Serve {
    /// Returns the sources of the server's settings, including its options.
    pub fn sources(&self) -> Sources {
        let address = |address: &Option<HostPort>| address.as_ref().map(HostPort::to_string);
        let local_address = self.port.map(|port| format!("127.0.0.1:{port}"));
        let options = [
            ("--listen", address(&self.listen).or(local_address)),
            ("--advertise", address(&self.advertise)),
            ("--http", address(&self.http)),
            ("--http-token-file", self.http_token_file.clone()),
            ("--rest", self.rest.clone()),
            ("--remote", self.remote.clone()),
            ("--forward", self.forward.clone()),
            ("--join", self.join.clone()),
            ("--node-id", self.node_id.map(|id| id.to_string())),
            ("--rack", self.rack.clone()),
        ];

        let mut flags = machine_flags(self.shards, self.engine);
        for (name, value) in options {
            if let Some(value) = value {
                flags.push((name, value));
            }
        }
        if self.allow_less_security {
            flags.push(("--allow-less-security", "true".to_owned()));
        }
        let durability = self.durability.map(Durability::from);
        Sources { flags, durability, ..self.overrides.sources(self.config.clone()) }
    }

    /// Returns the log level, if the user has chosen one. `--verbose` overrides `--log-level`.
    pub fn log_level(&self) -> Option<&str> {
        match self.verbose {
            0 => self.log_level.as_deref(),
            1 => Some("info"),
            2 => Some("debug"),
            _ => Some("trace"),
        }
    }
}

impl Recover {
    /// Returns the sources of the settings for recovery, including the command's options.
    pub fn sources(&self) -> Sources {
        let mut flags = machine_flags(self.shards, self.engine);
        // Recovery opens no port, so the configured address must not make the settings invalid.
        flags.push(("--listen", "127.0.0.1:0".to_owned()));
        Sources { flags, ..self.overrides.sources(self.config.clone()) }
    }
}

/// The settings of a `serve` without options in this environment.
pub fn sources_of_environment() -> Sources {
    let command = Serve::augment_args(clap::Command::new("serve"));
    let matches = command.try_get_matches_from(["serve"]);
    match matches.and_then(|matches| Serve::from_arg_matches(&matches)) {
        Ok(serve) => serve.sources(),
        Err(_) => Sources::default(),
    }
}

/// The engine that the settings ask for.
pub fn engine(config: &ServerConfig) -> server::EngineChoice {
    match EngineChoice::from_str(&config.engine, false).expect("the setting has the same words") {
        EngineChoice::Auto => server::EngineChoice::Auto,
        EngineChoice::Uring => server::EngineChoice::Uring,
        EngineChoice::PlainFile => server::EngineChoice::PlainFile,
    }
}

/// Returns the name and value of each given option that `serve` and `recover` share.
fn machine_flags(
    shards: Option<usize>,
    engine: Option<EngineChoice>,
) -> Vec<(&'static str, String)> {
    let mut flags = Vec::new();
    if let Some(count) = shards {
        flags.push(("--shards", count.to_string()));
    }
    if let Some(value) = engine.and_then(|engine| engine.to_possible_value()) {
        flags.push(("--engine", value.get_name().to_owned()));
    }
    flags
}

fn shards() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=u64_of(SHARDS_MAX))
}

#[cfg(test)]
mod tests {
    use super::super::Command;
    use super::super::tests::parsed;
    use super::*;

    fn config(options: &str) -> Result<ServerConfig, String> {
        let Command::Serve(serve) = parsed(&format!("serve {options}"))? else { panic!("serve") };
        ServerConfig::load(&serve.sources()).map_err(|error| error.to_string())
    }

    #[test]
    fn options_are_settings() {
        assert_eq!(config("").expect("valid").listen.to_string(), "127.0.0.1:9092");
        let all = config(&format!(
            "--port 1 --shards {SHARDS_MAX} --engine plain-file --durability page-cache"
        ))
        .expect("valid");
        assert_eq!((all.listen.port, all.shards), (1, Some(SHARDS_MAX)));
        assert_eq!(
            (engine(&all), all.durability()),
            (server::EngineChoice::PlainFile, Durability::PageCache)
        );
    }

    #[test]
    fn every_interface_needs_an_advertised_address() {
        for address in ["0.0.0.0:9092", "[::]:9092"] {
            let error = config(&format!("--listen {address}")).expect_err("refused");
            assert!(error.starts_with("--listen") && error.contains("--advertise"), "{error}");
            config(&format!("--listen {address} --advertise box:9092")).expect("valid");
        }
    }
}
