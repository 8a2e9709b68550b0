//! Configuration: a file (TOML or `server.properties`), variables and options, with Kafka's names.
//!
//! Later sources beat earlier ones for the same name (file, environment, command line).
//! Between names that mean the same Kafka's precedence holds, wherever they stand:
//! `log.retention.ms` beats `log.retention.minutes` beats `log.retention.hours`, and a topic's
//! config beats them all.
//!
//! This module is not a stable interface.

mod access;
mod address;
mod authorizer;
mod cluster;
mod cluster_changes;
mod cluster_retention;
mod cluster_security;
mod cluster_settings;
mod coordinator_settings;
mod coordinators;
mod declared;
mod describe;
mod descriptors;
mod dynamic;
mod environment;
mod escapes;
mod file;
mod foreign;
mod groups;
mod host_name;
mod images;
mod listeners;
mod markdown;
mod memory_budget;
mod memory_settings;
mod metadata_log;
mod mode;
mod notes;
mod plain_files;
mod prefixed;
mod providers;
mod quantity;
mod refusals;
mod remote;
mod remote_settings;
mod rest;
mod retention;
mod security;
mod security_settings;
mod server_settings;
mod share_settings;
mod sift;
mod source;
pub mod span;
mod table;
mod tiering;
mod topic;
mod topic_list;
mod topic_settings;
mod unread;
mod unsupported;
mod value;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

pub use access::Access;
pub use address::{ADDRESS_DEFAULT, AddressError, HostPort};
pub use authorizer::AuthorizerConfig;
pub use cluster::{ClusterConfig, NewTopicsConfig, QuorumConfig, ReplicaFetchConfig};
pub use cluster_changes::{ClusterChange, THROTTLE_RECORD};
pub use cluster_retention::{Inherited, RetentionPause, RetentionSurvey};
pub use cluster_security::ClientSettings;
pub use coordinators::{CoordinatorConfig, InternalTopicConfig, TransactionConfig};
pub use declared::DeclaredTopic;
pub use describe::{
    ConfigSource, Described, Synonym, describe_common, describe_identity, describe_listeners,
    describe_logger, describe_metrics, describe_server, describe_topic,
};
pub use descriptors::DescriptorLimits;
pub use dynamic::{
    DynamicError, dynamic_equivalent, is_dynamic, server_list_default, server_name_of,
    topic_list_default, validate_dynamic,
};
pub use file::{
    PasswordFileError, PropertiesError, TomlError, read_client_properties, read_password,
    read_properties, read_toml,
};
pub use groups::{GroupConfigError, describe_group, group_number, validate_group};
pub use host_name::canonical_host_name;
pub use images::ScramUser;
pub use listeners::ListenerConfig;
pub use markdown::{common_markdown_table, markdown_table, tuning_markdown_table};
pub use memory_budget::{Mebibytes, MemoryBudget, MemoryUse};
pub use memory_settings::WRITE_CACHE_BYTES_DEFAULT;
pub use metadata_log::MetadataLogConfig;
pub use notes::Notes;
pub use prefixed::{HTTP_LISTENER, ListenerSettings};
pub use providers::{PlaceholderError, Providers};
pub use quantity::{UnitError, parse_size, without_unit};
pub use rest::{RestConfig, RestLimits};
pub use retention::Retention;
pub use security::is_secret;
pub use source::Origin;
pub use tiering::{Tiering, TieringError};
pub use topic::{TopicConfigError, TopicConfigs};
pub use value::{TypeCode, ValueError};

use crate::log::SyncPolicy;
use crate::log::config::Durability;
use crate::ring::Writes;
use crate::shard::{CleanerOptions, JournalMode, JournalOptions};
use crate::sorting::DynSort;
use crate::units::{BrokerId, ByteCount};
use mode::Mode;
use source::{Given, SyntaxError};

/// Largest configuration file that is read, in bytes.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

const LISTEN: &str = "uringlog.listen";
const ADVERTISE: &str = "uringlog.advertise";

/// The sources of settings.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// `--config`.
    pub file: Option<PathBuf>,
    /// Variables and their values.
    pub environment: BTreeMap<String, OsString>,
    /// `--kafka-env`.
    pub reads_kafka_variables: bool,
    /// Options that stand for a setting, such as `--listen`, and their values.
    pub flags: Vec<(&'static str, String)>,
    /// Each `--set`.
    pub set: Vec<String>,
    /// `--durability`.
    pub durability: Option<Durability>,
    /// The memory limit of the process's cgroup.
    pub cgroup_bytes: Option<ByteCount>,
}

/// The server's settings, checked. Numbers that the parts of the server need are fields; the rest
/// comes by topic configs and descriptions.
#[derive(Clone, PartialEq, Debug)]
pub struct ServerConfig {
    given: BTreeMap<&'static str, Value>,
    derived: memory_settings::Derived,
    /// The names and values of the defaults that the choice of the engine has replaced.
    engine_defaults: &'static [(&'static str, &'static str)],
    layers: dynamic::Layers,
    /// See [`Inherited::is_paused`].
    is_deletion_paused: bool,
    mode: Mode,
    /// `uringlog.memory.bytes.max`, or the cgroup's limit.
    pub memory: MemoryBudget,
    /// `--join` or `process.roles=broker`, and what goes with it; `None` is standalone.
    pub cluster: Option<ClusterConfig>,
    /// `node.id`.
    pub node_id: BrokerId,
    /// `uringlog.cluster.id`, when given.
    pub cluster_id: Option<String>,
    /// The users from Bitnami's variables, which a new data directory starts with.
    pub scram_users: Vec<ScramUser>,
    /// The topics that the start creates, sorted by name.
    pub declared_topics: Vec<DeclaredTopic>,
    /// `log.dirs` or `log.dir`, when given.
    pub directory: Option<PathBuf>,
    /// `uringlog.listen`.
    pub listen: HostPort,
    /// `uringlog.advertise`.
    pub advertise: Option<HostPort>,
    /// At least one; the first has the two addresses above.
    pub listeners: Vec<ListenerConfig>,
    /// `uringlog.http`.
    pub http: Option<HostPort>,
    /// `uringlog.metrics.token.file`.
    pub http_token_file: Option<PathBuf>,
    /// `uringlog.metrics.public`.
    pub is_http_public: bool,
    /// `uringlog.metrics.series.max`.
    pub series_max: usize,
    /// `uringlog.rest` and its settings.
    pub rest: RestConfig,
    /// `uringlog.shards`, when given.
    pub shards: Option<usize>,
    /// `uringlog.engine`.
    pub engine: String,
    /// `num.partitions`.
    pub partitions_default: u32,
    /// `auto.create.topics.enable`.
    pub creates_topics: bool,
    /// `socket.request.max.bytes`.
    pub request_bytes_max: ByteCount,
    /// `fetch.max.bytes`.
    pub fetch_bytes_max: ByteCount,
    /// `max.connections` at the start.
    pub connections_max: u32,
    /// `max.incremental.fetch.session.cache.slots`, for each shard.
    pub fetch_sessions_max: u32,
    /// `connections.max.idle.ms`; `None` is for ever.
    pub connection_idle_ms_max: Option<u64>,
    /// `log.retention.check.interval.ms`.
    pub retention_check_ms: u64,
    /// `log.initial.task.delay.ms`.
    pub first_task_delay_ms: u64,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub recovery_point_checkpoint_ms: u64,
    /// `log.flush.start.offset.checkpoint.interval.ms`.
    pub log_start_checkpoint_ms: u64,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_checkpoint_ms: u64,
    /// `authorizer.class.name` and what goes with it; `None` allows everything.
    pub authorizer: Option<AuthorizerConfig>,
    /// The settings of groups and transactions.
    pub coordinators: CoordinatorConfig,
    /// `log.cleaner.enable` and the others of the cleaner, of all shards.
    pub cleaner: CleanerOptions,
    /// `journal.enable`, `journal.bytes` and `journal.plan.bytes.max`.
    pub journal: JournalOptions,
    /// `uringlog.write.cache.bytes.max`; `None` for the default without a memory budget.
    pub write_cache_bytes_max: Option<ByteCount>,
    /// Whether `uringlog.plain.writes` says `direct`.
    pub writes_plain_files_directly: bool,
    /// `uringlog.sync.*`; `None` without background syncs.
    pub sync: Option<SyncPolicy>,
    /// `uringlog.reserve.bytes`.
    pub reserve_bytes: ByteCount,
    /// `uringlog.cache.bytes.max`; 0 without a budget.
    pub cache_bytes_max: ByteCount,
    /// `uringlog.scrub.bytes.per.second`; 0 without the scrubber.
    pub scrub_bytes_per_second: u64,
    /// `uringlog.scrub.interval.ms`.
    pub scrub_interval_ms: u64,
    /// `uringlog.metadata.loss.pause.ms`.
    pub loss_pause_ms: u64,
    /// `metadata.log.*` and `metadata.max.retention.*`.
    pub metadata_log: MetadataLogConfig,
    /// `uringlog.splice.bytes.min`.
    pub splice_bytes_min: ByteCount,
    /// `uringlog.frames.bytes.max`.
    pub frames_bytes_max: ByteCount,
    /// `uringlog.disk.timeout.ms`.
    pub disk_timeout: Duration,
    /// The division of the process's descriptors, which the start works out.
    pub descriptors: DescriptorLimits,
    /// `uringlog.connection.pipeline.max`.
    pub pipeline_max: u32,
    /// `uringlog.connection.follow.enable`.
    pub connections_follow: bool,
    /// `uringlog.ring.entries`.
    pub ring_entries: u32,
    /// `uringlog.ring.files.max`.
    pub ring_files_max: u32,
    /// `uringlog.ring.writes`; `None` for auto.
    pub ring_writes: Option<Writes>,
    /// Whether `uringlog.plain.syncs` says `pool`.
    pub has_sync_pool: bool,
    /// `uringlog.pipes.max`.
    pub pipes_max: u32,
    /// `uringlog.workers.bounded.max`.
    pub workers_bounded_max: u32,
    /// `uringlog.workers.unbounded.max`.
    pub workers_unbounded_max: u32,
    /// `uringlog.partitions.max`.
    pub partitions_max: u32,
}

/// A value that fits its setting, in its canonical form.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Value {
    text: String,
    origin: Origin,
}

impl Value {
    fn shown(&self, name: &str) -> &str {
        let setting = prefixed::setting(name, Mode::Cluster);
        let is_secret = setting.is_some_and(|setting| setting.kind == value::Kind::Password)
            || remote::may_hold_keys(name, &self.text);
        if is_secret && !self.text.is_empty() { "(hidden)" } else { &self.text }
    }
}

/// Something about a setting that can't be obeyed, and where it stands.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigFault {
    /// The file can't be read.
    #[error("{path}: can't read the configuration file: {why}")]
    Unreadable {
        /// The path as it was given to `--config`.
        path: String,
        /// The cause, usually from the operating system.
        why: String,
    },
    /// Neither a name with a value nor TOML.
    #[error("{origin}: {text}")]
    Syntax {
        /// The place of the fault.
        origin: Origin,
        /// The message.
        text: String,
    },
    /// Neither Kafka nor uringlog knows the name.
    #[error("{origin}: unknown setting {name}{}", Hint(.hint))]
    Unknown {
        /// The place of the setting.
        origin: Origin,
        /// The name.
        name: String,
        /// A hint at the name that was probably meant.
        hint: Option<String>,
    },
    /// The setting can't be obeyed, and must not be ignored.
    #[error("{origin}: {name} is refused: {why}")]
    Refused {
        /// The place of the setting.
        origin: Origin,
        /// The name.
        name: String,
        /// The reason and the remedy.
        why: String,
    },
    /// A value out of range or of another type.
    #[error("{origin}: invalid value {value:?} for {name}: {why} (allowed: {allowed})")]
    Value {
        /// The place of the setting.
        origin: Origin,
        /// The name.
        name: &'static str,
        /// The value as it was given.
        value: String,
        /// The reason why the value is invalid.
        why: String,
        /// The values allowed.
        allowed: String,
    },
    /// Settings that contradict each other.
    #[error("{origin}: {text}")]
    Contradiction {
        /// The place of one of the settings.
        origin: Origin,
        /// A message that names the settings and the reason.
        text: String,
    },
}

impl ConfigFault {
    /// The place of the fault, unless the fault concerns a whole file.
    pub fn origin(&self) -> Option<&Origin> {
        match self {
            ConfigFault::Unreadable { .. } => None,
            ConfigFault::Syntax { origin, .. }
            | ConfigFault::Unknown { origin, .. }
            | ConfigFault::Refused { origin, .. }
            | ConfigFault::Value { origin, .. }
            | ConfigFault::Contradiction { origin, .. } => Some(origin),
        }
    }
}

struct Hint<'a>(&'a Option<String>);

impl fmt::Display for Hint<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_ref().map_or(Ok(()), |hint| write!(f, "; {hint}"))
    }
}

/// Everything that is wrong with a configuration, one fault a line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigError(pub Vec<ConfigFault>);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, fault) in self.0.iter().enumerate() {
            let end = if number == 0 { "" } else { "\n" };
            write!(f, "{end}{fault}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}

/// A configuration with all findings about it.
#[derive(Clone, Debug)]
pub struct Review {
    /// The configuration. A server must not start with it while there are faults.
    pub config: ServerConfig,
    /// The settings that have no effect, and the warnings.
    pub notes: Notes,
    /// The faults, in the order of their lines.
    pub faults: Vec<ConfigFault>,
}

impl Review {
    /// The configuration, if it can be obeyed.
    ///
    /// # Errors
    /// Its faults.
    pub fn accepted(self) -> Result<(ServerConfig, Notes), ConfigError> {
        if self.faults.is_empty() {
            Ok((self.config, self.notes))
        } else {
            Err(ConfigError(self.faults))
        }
    }
}

impl ServerConfig {
    /// Reads the sources and checks all settings.
    ///
    /// # Errors
    /// Every fault of every source.
    pub fn load(sources: &Sources) -> Result<ServerConfig, ConfigError> {
        ServerConfig::review(sources).accepted().map(|(config, _)| config)
    }

    /// The defaults, in the device mode.
    pub fn defaults() -> ServerConfig {
        ServerConfig::load(&Sources::default()).expect("the defaults are valid, a test says")
    }

    /// Reads the sources, and says what becomes of each setting.
    pub fn review(sources: &Sources) -> Review {
        let mut notes = Notes::default();
        let (written, mut faults) = gather(sources, &mut notes);
        let pairs = written.iter().map(|setting| (setting.name.as_str(), setting.value.as_str()));
        let providers = Providers::new(pairs, &sources.environment);
        let mut written: Vec<_> = written.iter().map(|setting| providers.fill(setting)).collect();
        let declarations = declared::Declarations::take(sources, &mut written, &mut notes);
        let scram_users = images::apply(sources, &mut written, &mut notes);
        let without_host = listeners::without_host(&written);
        let mode = Mode::of(&written);

        // Keep the settings that this server obeys, and check each value by itself.
        let (given, refused) = sift::sift(written.clone(), mode, &providers, &mut notes);
        faults.extend(refused);
        let mut values = check_all(given, mode, &mut notes, &mut faults);

        let memory = MemoryBudget::of(&Values(&values), sources.cgroup_bytes);
        if memory.bytes.is_none() {
            make_room_for_requests(&mut values);
        }
        let mut config = ServerConfig::from_values(values, mode);
        faults.extend(config.resolve_remote(&mut notes));
        config.derive_defaults(memory);
        faults.extend(config.memory_fault());
        let id = config.value(images::CLUSTER_ID).filter(|text| !text.is_empty());
        config.cluster_id = id.map(str::to_owned);
        config.scram_users = scram_users;
        faults.extend(config.unusable_cluster_id());
        config.listeners = listeners::all(&written, &config);
        if mode == Mode::Cluster {
            match ClusterConfig::read(&written, &config) {
                Ok(cluster) => config.cluster = Some(cluster),
                Err(cluster_faults) => faults.extend(cluster_faults),
            }
        }

        // These checks need the whole configuration.
        environment::note_unread(sources, &written, &mut notes);
        faults.extend(notes.unread_faults(&config));
        faults.extend(security::ambiguities(&written, &config));
        faults.extend(config.contradictions());
        faults.extend(config.rest_faults());
        faults.extend(declarations.apply(&mut config, &mut notes));
        faults.extend(config.unreachable().filter(|fault| fault.origin() != without_host.as_ref()));
        faults.dyn_sort_by(|one, other| one.origin().cmp(&other.origin()));
        // Warnings do not prevent a start.
        notes.warnings.extend(config.shadowed());
        notes.warnings.extend(share_settings::contradictions(&config));
        notes.warnings.extend(security::idle(&config));
        notes.warnings.extend(authorizer::doubt(&config));
        notes.warnings.extend(config.loopback_warnings());
        Review { config, notes, faults }
    }

    /// A fault if clients would be told an address that nobody can connect to.
    fn unreachable(&self) -> Option<ConfigFault> {
        let Value { text, origin } = self.given.get(ADVERTISE).or(self.given.get(LISTEN))?.clone();
        let reason = address::unusable(&self.advertise.as_ref().unwrap_or(&self.listen).host)?;
        let text = format!(
            "{text} is {reason}; clients can't connect to that address: say with --advertise \
             HOST:PORT (or advertised.listeners) what they should use"
        );
        Some(ConfigFault::Contradiction { origin, text })
    }

    fn unusable_cluster_id(&self) -> Option<ConfigFault> {
        const BYTES_MAX: usize = 255;
        let id = self.cluster_id.as_ref()?;
        let why = format!("write at most {BYTES_MAX} printable ASCII characters");
        let is_printable = id.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
        if id.len() <= BYTES_MAX && is_printable {
            return None;
        }
        Some(self.fault(images::CLUSTER_ID, &why))
    }

    fn from_values(given: BTreeMap<&'static str, Value>, mode: Mode) -> ServerConfig {
        let values = Values(&given);
        let ms = |name| values.bytes(name).0;
        let idle_ms = values.number("connections.max.idle.ms");
        ServerConfig {
            node_id: BrokerId(values.int("node.id")),
            cluster_id: None,
            scram_users: Vec::new(),
            declared_topics: Vec::new(),
            directory: values.directory(),
            listen: values.parsed(LISTEN).expect("it has a default"),
            advertise: values.parsed(ADVERTISE),
            listeners: Vec::new(),
            http: values.parsed("uringlog.http"),
            http_token_file: values.parsed("uringlog.metrics.token.file"),
            is_http_public: values.text("uringlog.metrics.public") == "true",
            series_max: values.parsed("uringlog.metrics.series.max").expect("it has a default"),
            rest: RestConfig::from_values(&values),
            shards: values.parsed("uringlog.shards"),
            engine: values.text("uringlog.engine").to_owned(),
            partitions_default: values.count("num.partitions"),
            creates_topics: values.text("auto.create.topics.enable") == "true",
            request_bytes_max: values.bytes("socket.request.max.bytes"),
            fetch_bytes_max: values.bytes("fetch.max.bytes"),
            connections_max: values.count("max.connections"),
            fetch_sessions_max: values.count("max.incremental.fetch.session.cache.slots"),
            connection_idle_ms_max: u64::try_from(idle_ms).ok(),
            retention_check_ms: values.bytes("log.retention.check.interval.ms").0,
            first_task_delay_ms: values.bytes("log.initial.task.delay.ms").0,
            recovery_point_checkpoint_ms: values.bytes("log.flush.offset.checkpoint.interval.ms").0,
            log_start_checkpoint_ms: ms("log.flush.start.offset.checkpoint.interval.ms"),
            high_watermark_checkpoint_ms: ms("replica.high.watermark.checkpoint.interval.ms"),
            coordinators: CoordinatorConfig::from_values(&values),
            metadata_log: MetadataLogConfig::from_values(&values),
            cleaner: values.cleaner(),
            authorizer: AuthorizerConfig::from_values(&values),
            journal: values.journal(),
            write_cache_bytes_max: values.parsed("uringlog.write.cache.bytes.max").map(ByteCount),
            writes_plain_files_directly: values.text("uringlog.plain.writes") == "direct",
            sync: values.sync_policy(),
            reserve_bytes: values.bytes("uringlog.reserve.bytes"),
            cache_bytes_max: values.bytes("uringlog.cache.bytes.max"),
            scrub_bytes_per_second: values.bytes("uringlog.scrub.bytes.per.second").0,
            scrub_interval_ms: values.bytes("uringlog.scrub.interval.ms").0,
            loss_pause_ms: values.bytes("uringlog.metadata.loss.pause.ms").0,
            splice_bytes_min: values.bytes("uringlog.splice.bytes.min"),
            frames_bytes_max: values.bytes("uringlog.frames.bytes.max"),
            connections_follow: values.text("uringlog.connection.follow.enable") == "true",
            disk_timeout: Duration::from_millis(values.count("uringlog.disk.timeout.ms").into()),
            descriptors: DescriptorLimits::UNLIMITED,
            pipeline_max: values.count("uringlog.connection.pipeline.max"),
            ring_entries: values.count("uringlog.ring.entries").next_power_of_two(),
            ring_files_max: values.count("uringlog.ring.files.max"),
            ring_writes: Writes::named(values.text("uringlog.ring.writes")),
            has_sync_pool: values.text("uringlog.plain.syncs") == "pool",
            pipes_max: values.count("uringlog.pipes.max"),
            workers_bounded_max: values.count("uringlog.workers.bounded.max"),
            workers_unbounded_max: values.count("uringlog.workers.unbounded.max"),
            partitions_max: values.count("uringlog.partitions.max"),
            derived: BTreeMap::new(),
            engine_defaults: &[],
            memory: MemoryBudget::default(),
            layers: dynamic::Layers::default(),
            is_deletion_paused: false,
            mode,
            cluster: None,
            given,
        }
    }

    /// The settings that aren't defaults: where from, name and value.
    pub fn given(&self) -> impl Iterator<Item = (&Origin, &str, &str)> {
        self.given.iter().map(|(name, value)| (&value.origin, *name, value.shown(name)))
    }

    /// The durability mode of topics that do not set their own.
    pub fn durability(&self) -> Durability {
        TopicConfigs::new(self).resolve(&BTreeMap::new()).durability()
    }

    /// Settings that are given and have no effect, because another one beats them; one line each.
    pub fn shadowed(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for setting in topic_settings::TOPIC {
            let mut given = setting.synonyms.iter().filter_map(|synonym| {
                self.given.get(synonym.name).map(|value| (synonym.name, value))
            });
            let Some((strongest, value)) = given.next() else { continue };
            lines.extend(given.map(|(name, weaker)| {
                format!(
                    "{}: {name} has no effect, {strongest} ({}) beats it",
                    weaker.origin, value.origin
                )
            }));
        }
        lines
    }

    /// Whether a partition asks the coordinator before it takes the first batch of a transaction
    /// from a client that doesn't speak transaction version 2. May change at run time.
    pub fn verifies_transactions(&self) -> bool {
        self.value("transaction.partition.verification.enable") == Some("true")
    }

    /// Whether the HTTP port speaks TLS.
    pub fn has_https(&self) -> bool {
        self.value("uringlog.metrics.tls") == Some("true")
    }

    /// The effective value of a setting. Secrets are not hidden.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        // A given -1 asks for the default.
        let given = self.given.get(name).map(|value| value.text.as_str());
        let given = given.filter(|text| *text != "-1" || !self.derived.contains_key(name));
        given.or_else(|| self.default_value(name))
    }

    /// The value of a setting that is not given, which may depend on memory budget and engine.
    fn default_value(&self, name: &str) -> Option<&str> {
        if let Some(derived) = self.derived.get(name) {
            return Some(derived);
        }
        if let Some((_, of_engine)) = self.engine_defaults.iter().find(|(key, _)| *key == name) {
            return Some(of_engine);
        }
        if name == remote_settings::ENABLE && self.remote().is_some() {
            return Some("true");
        }
        self.mode.server(name)?.default
    }

    fn contradictions(&self) -> Vec<ConfigFault> {
        let origin = |name: &str| {
            let value = self.given.get(name);
            value.map_or(Origin::Flag("default"), |value| value.origin.clone())
        };
        let contradiction =
            |name: &str, text| ConfigFault::Contradiction { origin: origin(name), text };
        let mut faults = Vec::new();
        let frames = "uringlog.frames.bytes.max";
        if self.given.contains_key(frames) && self.frames_bytes_max < self.request_bytes_max {
            let text = format!(
                "uringlog.frames.bytes.max is {}, below socket.request.max.bytes {}: such a \
                 request could never be received",
                self.frames_bytes_max, self.request_bytes_max
            );
            faults.push(contradiction(frames, text));
        }
        for name in ["log.dirs", "log.dir"] {
            let several = self.given.get(name).filter(|value| value.text.contains(','));
            if several.is_some() {
                let text = format!(
                    "{name}: exactly one data directory is supported; join the disks (LVM, RAID), \
                     or move all partitions into one directory with Kafka first"
                );
                faults.push(contradiction(name, text));
            }
            if self.given.get(name).is_some_and(|value| is_meant_for_a_shell(&value.text)) {
                let why =
                    "quotes, ~ and $ would be part of the directory's name; write the full path";
                faults.push(contradiction(name, format!("{name}: {why}")));
            }
        }
        let retention = topic::server_value(self, "retention.ms");
        if retention.as_deref() == Some("0") {
            let text = "log.retention.ms, .minutes or .hours must give -1 or at least 1 ms";
            let names = ["log.retention.ms", "log.retention.minutes", "log.retention.hours"];
            let name = names.into_iter().find(|name| self.given.contains_key(name));
            faults.push(contradiction(name.unwrap_or(names[0]), text.to_owned()));
        }
        let lag = |name| topic::server_value(self, name).and_then(|text| text.parse::<i64>().ok());
        if lag("min.compaction.lag.ms") > lag("max.compaction.lag.ms") {
            let least = "log.cleaner.min.compaction.lag.ms";
            let most = "log.cleaner.max.compaction.lag.ms";
            faults.push(contradiction(least, format!("{least} exceeds {most}")));
        }
        let of_acls = authorizer::contradictions(&Values(&self.given));
        faults.extend(of_acls.into_iter().map(|(name, text)| contradiction(name, text)));
        let of_groups = self.coordinators.contradictions();
        faults.extend(of_groups.into_iter().map(|(name, text)| contradiction(&name, text)));
        faults
    }
}

/// Values by name, the defaults included; each fits its setting.
struct Values<'a>(&'a BTreeMap<&'static str, Value>);

impl<'a> Values<'a> {
    fn optional(&self, name: &str) -> Option<&'a str> {
        let given = self.0.get(name).map(|value| value.text.as_str());
        given.or_else(|| table::server(name)?.default)
    }

    fn text(&self, name: &str) -> &'a str {
        self.optional(name).expect("the setting exists and has a default")
    }

    fn parsed<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        self.optional(name)?.parse().ok()
    }

    fn number(&self, name: &str) -> i64 {
        self.text(name).parse().expect("the value was checked against its type")
    }

    fn int(&self, name: &str) -> i32 {
        i32::try_from(self.number(name)).expect("the value was checked against its range")
    }

    fn count(&self, name: &str) -> u32 {
        u32::try_from(self.number(name)).expect("the value was checked against its range")
    }

    fn bytes(&self, name: &str) -> ByteCount {
        let number = u64::try_from(self.number(name));
        ByteCount(number.expect("the value was checked against its range"))
    }

    fn journal(&self) -> JournalOptions {
        JournalOptions {
            mode: match self.text("journal.enable") {
                "true" => JournalMode::Always,
                "false" => JournalMode::Never,
                _ => JournalMode::Auto,
            },
            bytes: ByteCount(self.bytes("journal.bytes").0.next_multiple_of(4096)),
            plan_bytes_max: self.bytes("journal.plan.bytes.max"),
        }
    }

    fn sync_policy(&self) -> Option<SyncPolicy> {
        let interval_ms = self.bytes("uringlog.sync.interval.ms").0;
        let is_given = self.0.contains_key("uringlog.sync.interval.ms");
        (interval_ms != 0).then(|| SyncPolicy {
            interval_ms,
            journaled_interval_ms: if is_given {
                interval_ms
            } else {
                SyncPolicy::JOURNALED_INTERVAL_MS
            },
            bytes: self.bytes("uringlog.sync.bytes"),
            unsynced_max: match self.bytes("uringlog.unsynced.bytes.max") {
                ByteCount(0) => None,
                limit => Some(limit),
            },
            syncs_per_second: self.bytes("uringlog.sync.per.second").0,
            crowded_from: SyncPolicy::CROWDED_FROM,
        })
    }

    fn cleaner(&self) -> CleanerOptions {
        let rate: f64 = self.share("log.cleaner.io.max.bytes.per.second");
        // A rate of 2^53 or more means no limit. At a rate of 0 the cleaner would never finish.
        let is_limited = rate < LIMITED_RATE_MAX;
        let rate = format!("{:.0}", rate.clamp(1.0, LIMITED_RATE_MAX)).parse().ok();
        CleanerOptions {
            is_enabled: self.text("log.cleaner.enable") == "true"
                && self.number("log.cleaner.threads") != 0,
            memory: self.bytes("log.cleaner.dedupe.buffer.size"),
            load_thousandths: topic::millionths(self.text("log.cleaner.io.buffer.load.factor"))
                / 1000,
            buffer: self.bytes("log.cleaner.io.buffer.size"),
            bytes_per_second: if is_limited { rate } else { None },
            backoff_ms: self.bytes("log.cleaner.backoff.ms").0,
        }
    }

    fn share(&self, name: &str) -> f64 {
        self.text(name).parse().expect("the value was checked against its type")
    }

    fn directory(&self) -> Option<PathBuf> {
        self.optional("log.dirs").or_else(|| self.optional("log.dir")).map(PathBuf::from)
    }
}

/// Checks each setting against its type and range, and returns the valid values by name. If a name
/// repeats, the last value counts.
fn check_all(
    given: Vec<Given>,
    mode: Mode,
    notes: &mut Notes,
    faults: &mut Vec<ConfigFault>,
) -> BTreeMap<&'static str, Value> {
    let mut values = BTreeMap::new();
    for setting in given {
        let (name, value) = match check_one(setting, mode) {
            Ok(checked) => checked,
            Err(fault) => {
                faults.push(fault);
                continue;
            }
        };
        let Some(previous) = values.insert(name, value) else { continue };
        let Some(fault) = repeated(name, &previous, &values) else { continue };
        if share_settings::is_lenient(name) {
            notes.warnings.push(fault.to_string());
        } else {
            faults.push(fault);
        }
    }
    values
}

/// Kafka has no limit like `uringlog.frames.bytes.max`, so its default grows with the largest
/// request.
fn make_room_for_requests(values: &mut BTreeMap<&'static str, Value>) {
    let request = "socket.request.max.bytes";
    let frames = "uringlog.frames.bytes.max";
    let is_short = Values(values).bytes(frames) < Values(values).bytes(request);
    if is_short && let Some(value) = values.get(request).cloned() {
        values.entry(frames).or_insert(value);
    }
}

/// Whether a path starts with a character that only a shell would interpret. A directory that
/// exists under that very name is accepted, since it may hold records.
fn is_meant_for_a_shell(path: &str) -> bool {
    path.starts_with(['~', '$', '"', '\'', '“', '”', '„', '‘']) && !PathBuf::from(path).exists()
}

/// A rate of at least this many bytes per second (2^53) means that there is no limit.
const LIMITED_RATE_MAX: f64 = 9_007_199_254_740_992.0;

/// Collects the settings of all sources, the weakest first, and the faults in their syntax.
fn gather(sources: &Sources, notes: &mut Notes) -> (Vec<Given>, Vec<ConfigFault>) {
    let (mut given, mut errors) = match sources.file.as_deref().map(file::read).transpose() {
        Ok(read) => read.unwrap_or_default(),
        Err(fault) => return (Vec::new(), vec![fault]),
    };
    given.extend(environment::read(sources, notes));
    for argument in &sources.set {
        match source::parse_set(argument) {
            Ok(setting) => given.push(setting),
            Err(error) => errors.push(error),
        }
    }
    for (flag, value) in &sources.flags {
        let name = match *flag {
            "--node-id" => "node.id",
            "--rack" => cluster_settings::RACK,
            "--allow-less-security" => access::ALLOW_LESS,
            _ => flag.trim_start_matches('-'),
        };
        given.push(Given::new(name, value.clone(), Origin::Flag(flag)));
    }
    given.extend(
        sources
            .durability
            .map(|durability| durability_setting(durability, Origin::Flag("--durability"))),
    );
    let syntax = |SyntaxError { origin, text }| ConfigFault::Syntax { origin, text };
    (given, errors.into_iter().map(syntax).collect())
}

fn durability_setting(durability: Durability, origin: Origin) -> Given {
    let value = match durability {
        Durability::Device => 1,
        Durability::PageCache => i64::MAX,
    };
    Given::new(DURABILITY_SETTING, value.to_string(), origin)
}

const DURABILITY_SETTING: &str = "log.flush.interval.messages";

/// Two values of one name: a later source beats an earlier one, but a flag and `--set` that
/// disagree stand on one command line, and so do two of `--set`, or two lines of the file.
fn repeated(
    name: &'static str,
    before: &Value,
    values: &BTreeMap<&'static str, Value>,
) -> Option<ConfigFault> {
    let now = &values[name];
    if before.origin.rank() != now.origin.rank() || before.text == now.text {
        return None;
    }
    let text =
        format!("{name} is {}, but {} says {}", now.shown(name), before.origin, before.shown(name));
    Some(ConfigFault::Contradiction { origin: now.origin.clone(), text })
}

fn check_one(given: Given, mode: Mode) -> Result<(&'static str, Value), ConfigFault> {
    let Given { name, value, origin, .. } = given;
    let Some(setting) = prefixed::setting(&name, mode) else {
        return Err(not_a_setting(name, origin));
    };
    let plain = match setting.kind {
        value::Kind::Int(..) | value::Kind::Long(..) | value::Kind::Double(..) => {
            without_unit(setting.name, &value).map_err(|error| error.to_string())
        }
        _ => Ok(value.clone()),
    };
    let checked =
        plain.and_then(|text| setting.kind.check(&text).map_err(|error| error.to_string()));
    match checked {
        Ok(text) => Ok((setting.name, Value { text, origin })),
        Err(mut why) => {
            if setting.kind == table::ONE {
                why.push_str(
                    "; a standalone server has no replication, so set it to 1 if one copy is \
                     enough, or see docs/cluster.md",
                );
            }
            let allowed = setting.kind.to_string();
            Err(ConfigFault::Value { origin, name: setting.name, value, why, allowed })
        }
    }
}

fn not_a_setting(name: String, origin: Origin) -> ConfigFault {
    let topic = table::topic_setting(&name).filter(|setting| !setting.is_hidden);
    if let Some(setting) = topic {
        let hint = match setting.synonyms.first() {
            Some(synonym) => {
                format!("it is a topic's config, the server's setting is {}", synonym.name)
            }
            None => "it is a topic's config and has no setting of the server".to_owned(),
        };
        return ConfigFault::Unknown { origin, name, hint: Some(hint) };
    }
    let nearest = table::nearest(&name, table::names_that_matter());
    let hint = nearest.map(|known| format!("did you mean {known}?"));
    ConfigFault::Unknown { origin, name, hint }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod access_tests;
