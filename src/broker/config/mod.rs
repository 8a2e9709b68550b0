//! Configuration: a file (TOML or `server.properties`), variables and options, with Kafka's names.
//!
//! For one name, a later source overrides an earlier one: the file comes first, then the
//! environment, then the command line. Between synonyms Kafka's precedence holds, whatever their
//! sources are: `log.retention.ms` overrides `log.retention.minutes`, which overrides
//! `log.retention.hours`. A topic's config overrides them all.
//!
//! [`ServerConfig::review`] shows the steps from the sources to a checked configuration. A setting
//! is *given* if a source names it. A *fault* stops the start, and a *warning* does not.
//!
//! This module is not a stable interface.

mod access;
mod address;
mod as_in_kafka;
mod authorizer;
mod cluster;
mod cluster_changes;
mod cluster_retention;
mod cluster_security;
mod cluster_settings;
pub mod commands;
mod coordinator_settings;
mod coordinators;
mod declared;
mod describe;
mod descriptors;
mod disk_budget;
mod dynamic;
mod environment;
mod escapes;
mod file;
mod foreign;
mod forward;
mod forward_settings;
mod forwarded_topics;
mod groups;
mod holds;
mod host_name;
mod images;
mod listeners;
mod load_retention;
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

mod overridden;
mod security;
mod security_settings;
mod server_settings;
mod share_settings;
mod sift;
mod source;
pub mod span;
mod table;
mod tiering;
mod tiny_retention;
mod topic;
mod topic_list;
mod topic_patterns;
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
pub use disk_budget::advice_on_journals;
pub use dynamic::{
    DynamicError, dynamic_equivalent, is_dynamic, server_list_default, server_name_of,
    topic_list_default, validate_dynamic,
};
pub use file::{FileError, read_client_properties, read_password, read_properties, read_toml};
pub use forward::{FORWARD_GROUP, ForwardConfig, HubSecurity};
pub use forwarded_topics::{Exclusion, ForwardedTopics, OMITTED_REMEDY};
pub use groups::{GroupConfigError, describe_group, group_number, validate_group};
pub use holds::Holds;
pub use host_name::canonical_host_name;
pub use images::ScramUser;
pub use listeners::ListenerConfig;
pub use load_retention::LoadRetention;
pub use markdown::{common_markdown_table, markdown_table, tuning_markdown_table};
pub use memory_budget::{Mebibytes, MemoryBudget, MemoryUse};
pub use memory_settings::WRITE_CACHE_BYTES_DEFAULT;
pub use metadata_log::MetadataLogConfig;
pub use notes::Notes;
pub use prefixed::{HTTP_LISTENER, ListenerSettings};
pub use providers::{PlaceholderError, Providers};
pub use quantity::{UnitError, parse_size, without_unit};
pub use rest::{COPIES_OF_A_BODY, RestConfig, RestLimits};
pub use retention::Retention;
pub use security::is_secret;
pub use source::Origin;
pub use tiering::{Tiering, TieringError};
pub use tiny_retention::tiny_retention_warning;
pub use topic::{TopicConfigError, TopicConfigs};
pub use topic_patterns::{TopicPatternError, TopicPatterns};
pub use value::TypeCode;

use crate::internals::FirstPass;
use crate::log::SyncPolicy;
use crate::log::config::Durability;
use crate::ring::Writes;
use crate::shard::{CleanerOptions, JournalMode, JournalOptions};
use crate::sorting::DynSort;
use crate::units::{BrokerId, ByteCount};
use mode::Mode;
use source::{Given, SyntaxError};

/// The size of the largest configuration file that is read, in bytes.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

const LISTEN: &str = "uringlog.listen";
const ADVERTISE: &str = "uringlog.advertise";
const DURABILITY_SETTING: &str = "log.flush.interval.messages";

/// A limit of 2^53 bytes per second or more counts as no limit.
const LIMITED_RATE_MAX: f64 = 9_007_199_254_740_992.0;

/// The places from which settings are read.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// `--config`.
    pub file: Option<PathBuf>,
    /// The environment variables and their values.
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

/// The server's checked settings. The values that the parts of the server need are fields. The
/// others are read through [`TopicConfigs`] and the `describe_*` functions.
#[derive(Clone, PartialEq, Debug)]
pub struct ServerConfig {
    /// The settings that a source has named, or that were changed at run time.
    given: BTreeMap<&'static str, Value>,
    /// The defaults that were derived from the memory budget or from other settings.
    derived: memory_settings::Derived,
    /// The names and values of the defaults that the choice of the engine has replaced.
    engine_defaults: &'static [(&'static str, &'static str)],
    disk: disk_budget::DiskBudget,
    /// The values that were set at run time, and those that they have overridden.
    layers: dynamic::Layers,
    /// See [`Inherited::is_paused`].
    is_deletion_paused: bool,
    mode: Mode,
    /// Whether the default limit on future timestamps applies. It does not while the clock of a
    /// forwarding server is not synchronized.
    pub trusts_clock: bool,
    /// `uringlog.memory.bytes.max`, or the cgroup's limit.
    pub memory: MemoryBudget,
    /// The settings for `--join` or `process.roles=broker`; `None` on a standalone server.
    pub cluster: Option<ClusterConfig>,
    /// `node.id`.
    pub node_id: BrokerId,
    /// `uringlog.cluster.id`, when given.
    pub cluster_id: Option<String>,
    /// The users that the variables of Bitnami's container image create in a new data directory.
    pub scram_users: Vec<ScramUser>,
    /// The topics that the start creates, sorted by name.
    pub declared_topics: Vec<DeclaredTopic>,
    /// `log.dirs` or `log.dir`, when given.
    pub directory: Option<PathBuf>,
    /// `uringlog.listen`.
    pub listen: HostPort,
    /// `uringlog.advertise`.
    pub advertise: Option<HostPort>,
    /// The listeners, of which there is at least one. The first has the addresses `listen` and
    /// `advertise`.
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
    /// `uringlog.forward.*`; `None` if the server forwards nothing.
    pub forward: Option<ForwardConfig>,
    /// `uringlog.retention.*`, with the forwarder's hold.
    pub holds: Holds,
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
    /// `connections.max.idle.ms`; `None` means no limit.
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
    /// `authorizer.class.name` and its related settings; `None` allows everything.
    pub authorizer: Option<AuthorizerConfig>,
    /// The settings of groups and transactions.
    pub coordinators: CoordinatorConfig,
    /// The `log.cleaner.*` settings. Their limits hold for all shards together.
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
    /// `uringlog.reads`.
    pub first_pass: FirstPass,
    /// `uringlog.splice.bytes.min`.
    pub splice_bytes_min: ByteCount,
    /// `uringlog.frames.bytes.max`.
    pub frames_bytes_max: ByteCount,
    /// `uringlog.disk.timeout.ms`.
    pub disk_timeout: Duration,
    /// The division of the process's file descriptors, which is computed at the start.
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
    /// `uringlog.workers.bounded.max`, if it is given.
    pub workers_bounded_max: Option<u32>,
    /// `uringlog.workers.unbounded.max`.
    pub workers_unbounded_max: u32,
    /// `uringlog.partitions.max`.
    pub partitions_max: u32,
}

/// A value that has passed the check of its setting, in its canonical spelling.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Value {
    text: String,
    origin: Origin,
}

impl Value {
    /// The text for messages about the setting `name`. A secret is replaced by `(hidden)`.
    fn shown(&self, name: &str) -> &str {
        let setting = prefixed::setting(name, Mode::Cluster);
        let is_password = setting.is_some_and(|setting| setting.kind == value::Kind::Password);
        let is_secret = is_password || remote::may_contain_keys(name, &self.text);
        if is_secret && !self.text.is_empty() { "(hidden)" } else { &self.text }
    }
}

/// A reason why the configuration can't be obeyed, with the place that causes it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigFault {
    /// The file can't be read.
    #[error("{path}: can't read the configuration file: {why}")]
    Unreadable {
        /// The path that was given to `--config`.
        path: String,
        /// The cause, usually the operating system's message.
        why: String,
    },
    /// The text is neither a name with a value nor TOML.
    #[error("{origin}: {text}")]
    Syntax {
        /// The place of the fault.
        origin: Origin,
        /// The description of the fault.
        text: String,
    },
    /// Neither Kafka nor uringlog knows the name.
    #[error("{origin}: unknown setting {name}{}", Hint(.hint))]
    Unknown {
        /// The place of the fault.
        origin: Origin,
        /// The setting's name.
        name: String,
        /// A suggestion, such as a similar name.
        hint: Option<String>,
    },
    /// The setting can't be obeyed, and must not be ignored.
    #[error("{origin}: {name} is refused: {why}")]
    Refused {
        /// The place of the fault.
        origin: Origin,
        /// The setting's name.
        name: String,
        /// The reason and the remedy.
        why: String,
    },
    /// The value is out of range or of another type.
    #[error("{origin}: invalid value {value:?} for {name}: {why} (allowed: {allowed})")]
    Value {
        /// The place of the fault.
        origin: Origin,
        /// The setting's name.
        name: &'static str,
        /// The value as it was given.
        value: String,
        /// The reason why the value is invalid.
        why: String,
        /// The values allowed.
        allowed: String,
    },
    /// A server with these settings would refuse its data directory.
    #[error("{0}")]
    Directory(String),
    /// Settings that contradict each other.
    #[error("{origin}: {text}")]
    Contradiction {
        /// The place of one of the settings.
        origin: Origin,
        /// The description of the contradiction.
        text: String,
    },
}

impl ConfigFault {
    /// The place of the fault; `None` if the fault concerns a whole file, or the directory.
    pub fn origin(&self) -> Option<&Origin> {
        match self {
            ConfigFault::Unreadable { .. } | ConfigFault::Directory(_) => None,
            ConfigFault::Syntax { origin, .. }
            | ConfigFault::Unknown { origin, .. }
            | ConfigFault::Refused { origin, .. }
            | ConfigFault::Value { origin, .. }
            | ConfigFault::Contradiction { origin, .. } => Some(origin),
        }
    }
}

/// Displays a suggestion as the end of a message, if there is a suggestion.
struct Hint<'a>(&'a Option<String>);

impl fmt::Display for Hint<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(hint) => write!(f, "; {hint}"),
            None => Ok(()),
        }
    }
}

/// All faults of a configuration. Each is displayed on a line of its own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigError(pub Vec<ConfigFault>);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, fault) in self.0.iter().enumerate() {
            let separator = if number == 0 { "" } else { "\n" };
            write!(f, "{separator}{fault}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}

/// A configuration together with its faults and warnings.
#[derive(Clone, Debug)]
pub struct Review {
    /// The configuration. No server may run with it while there are faults.
    pub config: ServerConfig,
    /// The warnings, and the settings that have no effect.
    pub notes: Notes,
    /// The faults, in the order of their sources and lines.
    pub faults: Vec<ConfigFault>,
}

impl Review {
    /// Returns the configuration and the notes, if the configuration can be obeyed.
    ///
    /// # Errors
    /// The faults, if there are any.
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

    /// Reads the sources, and decides for each setting whether it is obeyed, ignored or refused.
    pub fn review(sources: &Sources) -> Review {
        // Collect the settings as they were written, and fill in their placeholders.
        let mut notes = Notes::default();
        let (unfilled, mut faults) = read_sources(sources, &mut notes);
        let pairs = unfilled.iter().map(|setting| (setting.name.as_str(), setting.value.as_str()));
        let providers = Providers::new(pairs, &sources.environment);
        let mut written: Vec<Given> =
            unfilled.iter().map(|setting| providers.fill(setting)).collect();
        let declarations = declared::Declarations::take(sources, &mut written, &mut notes);
        let scram_users = images::apply(sources, &mut written, &mut notes);
        let hostless_listener = listeners::origin_if_first_lacks_host(&written);

        // Choose the settings that are obeyed, and check their values.
        let mode = Mode::of(&written);
        let (obeyed, refusals) = sift::sift(written.clone(), mode, &providers, &mut notes);
        faults.extend(refusals);
        let mut values = check_settings(obeyed, mode, &mut notes, &mut faults);

        // Build the configuration.
        let memory = MemoryBudget::of(&Values(&values), sources.cgroup_bytes);
        if memory.bytes.is_none() {
            make_room_for_requests(&mut values);
        }
        let mut config = ServerConfig::from_values(values, mode);
        if let Err(fault) = config.resolve_remote(&mut notes) {
            faults.push(fault);
        }
        faults.extend(config.resolve_forward(&mut notes));
        config.derive_defaults(memory);
        faults.extend(config.memory_fault());
        config.cluster_id = config.non_empty(images::CLUSTER_ID).map(str::to_owned);
        config.scram_users = scram_users;
        faults.extend(config.cluster_id_fault());
        config.listeners = listeners::configs(&written, &config);
        if mode == Mode::Cluster {
            match ClusterConfig::read(&written, &config) {
                Ok(cluster) => config.cluster = Some(cluster),
                Err(cluster_faults) => faults.extend(cluster_faults),
            }
        }

        // Check the settings against each other.
        environment::note_unread(sources, &written, &mut notes);
        faults.extend(notes.take_unread_faults(&config));
        faults.extend(security::ambiguities(&written, &config));
        faults.extend(config.contradictions());
        faults.extend(config.rest_faults());
        faults.extend(config.resolve_holds(&mut notes));
        faults.extend(declarations.apply(&mut config, &mut notes));
        // A listener without a host advertises this host's name, which clients can reach.
        if let Some(fault) = config.advertised_address_fault()
            && fault.origin() != hostless_listener.as_ref()
        {
            faults.push(fault);
        }
        faults.dyn_sort_by(|left, right| left.origin().cmp(&right.origin()));

        notes.warnings.extend(config.shadowed());
        notes.warnings.extend(config.tiny_retention_warnings());
        notes.warnings.extend(share_settings::contradictions(&config));
        notes.warnings.extend(security::unused_setting_warnings(&config));
        notes.warnings.extend(authorizer::super_user_warning(&config));
        notes.warnings.extend(config.loopback_warnings());
        Review { config, notes, faults }
    }

    /// The fault if clients would be told an address that nobody can connect to.
    fn advertised_address_fault(&self) -> Option<ConfigFault> {
        let Value { text, origin } = self.given.get(ADVERTISE).or(self.given.get(LISTEN))?.clone();
        let advertised = self.advertise.as_ref().unwrap_or(&self.listen);
        let reason = address::unusable(&advertised.host)?;
        let text = format!(
            "{text} is {reason}; clients can't connect to that address: say with --advertise \
             HOST:PORT (or advertised.listeners) what they should use"
        );
        Some(ConfigFault::Contradiction { origin, text })
    }

    fn cluster_id_fault(&self) -> Option<ConfigFault> {
        const BYTES_MAX: usize = 255;
        let id = self.cluster_id.as_ref()?;
        let is_printable = id.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
        if id.len() <= BYTES_MAX && is_printable {
            return None;
        }
        let why = format!("write at most {BYTES_MAX} printable ASCII characters");
        Some(self.fault(images::CLUSTER_ID, &why))
    }

    /// Sets the fields that follow from single values. [`Self::review`] fills in the others.
    fn from_values(given: BTreeMap<&'static str, Value>, mode: Mode) -> ServerConfig {
        let values = Values(&given);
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
            is_http_public: values.flag("uringlog.metrics.public"),
            series_max: values.parsed("uringlog.metrics.series.max").expect("it has a default"),
            rest: RestConfig::from_values(&values),
            forward: None,
            holds: Holds::default(),
            shards: values.parsed("uringlog.shards"),
            engine: values.text("uringlog.engine").to_owned(),
            partitions_default: values.count("num.partitions"),
            creates_topics: values.flag("auto.create.topics.enable"),
            request_bytes_max: values.bytes("socket.request.max.bytes"),
            fetch_bytes_max: values.bytes("fetch.max.bytes"),
            connections_max: values.count("max.connections"),
            fetch_sessions_max: values.count("max.incremental.fetch.session.cache.slots"),
            connection_idle_ms_max: u64::try_from(idle_ms).ok(),
            retention_check_ms: values.unsigned("log.retention.check.interval.ms"),
            first_task_delay_ms: values.unsigned("log.initial.task.delay.ms"),
            recovery_point_checkpoint_ms: values
                .unsigned("log.flush.offset.checkpoint.interval.ms"),
            log_start_checkpoint_ms: values
                .unsigned("log.flush.start.offset.checkpoint.interval.ms"),
            high_watermark_checkpoint_ms: values
                .unsigned("replica.high.watermark.checkpoint.interval.ms"),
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
            scrub_bytes_per_second: values.unsigned("uringlog.scrub.bytes.per.second"),
            scrub_interval_ms: values.unsigned("uringlog.scrub.interval.ms"),
            loss_pause_ms: values.unsigned("uringlog.metadata.loss.pause.ms"),
            first_pass: match values.text("uringlog.reads") {
                "splice" => FirstPass::Splice,
                "direct" => FirstPass::Direct,
                _ => FirstPass::Auto,
            },
            splice_bytes_min: values.bytes("uringlog.splice.bytes.min"),
            frames_bytes_max: values.bytes("uringlog.frames.bytes.max"),
            connections_follow: values.flag("uringlog.connection.follow.enable"),
            disk_timeout: Duration::from_millis(values.count("uringlog.disk.timeout.ms").into()),
            descriptors: DescriptorLimits::UNLIMITED,
            pipeline_max: values.count("uringlog.connection.pipeline.max"),
            ring_entries: values.count("uringlog.ring.entries").next_power_of_two(),
            ring_files_max: values.count("uringlog.ring.files.max"),
            ring_writes: Writes::named(values.text("uringlog.ring.writes")),
            has_sync_pool: values.text("uringlog.plain.syncs") == "pool",
            pipes_max: values.count("uringlog.pipes.max"),
            workers_bounded_max: values
                .is_given("uringlog.workers.bounded.max")
                .then(|| values.count("uringlog.workers.bounded.max")),
            workers_unbounded_max: values.count("uringlog.workers.unbounded.max"),
            partitions_max: values.count("uringlog.partitions.max"),
            derived: BTreeMap::new(),
            engine_defaults: &[],
            disk: disk_budget::DiskBudget::default(),
            memory: MemoryBudget::default(),
            layers: dynamic::Layers::default(),
            is_deletion_paused: false,
            trusts_clock: true,
            mode,
            cluster: None,
            given,
        }
    }

    /// The origin, the name and the value of each setting that is given. Secrets are hidden.
    pub fn given(&self) -> impl Iterator<Item = (&Origin, &str, &str)> {
        self.given.iter().map(|(name, value)| (&value.origin, *name, value.shown(name)))
    }

    pub(crate) fn is_given(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    /// The durability mode of the topics that don't choose their own.
    pub fn durability(&self) -> Durability {
        TopicConfigs::new(self).resolve(&BTreeMap::new()).durability()
    }

    /// A line for each given setting that has no effect, because a stronger synonym is given too.
    pub fn shadowed(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for setting in topic_settings::TOPIC {
            let mut given_synonyms = setting.synonyms.iter().filter_map(|synonym| {
                let value = self.given.get(synonym.name)?;
                Some((synonym.name, &value.origin))
            });
            let Some((strongest, strongest_origin)) = given_synonyms.next() else { continue };
            for (name, origin) in given_synonyms {
                lines.push(format!(
                    "{origin}: {name} has no effect, {strongest} ({strongest_origin}) beats it"
                ));
            }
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

    /// The value in force for a setting. Secrets are not hidden.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        let Some(given) = self.given.get(name) else { return self.default_value(name) };
        let asks_for_derived_default = given.text == "-1" && self.derived.contains_key(name);
        if asks_for_derived_default { self.default_value(name) } else { Some(&given.text) }
    }

    /// The value of a setting that is not given, which may depend on memory, disk and engine.
    fn default_value(&self, name: &str) -> Option<&str> {
        if let Some(derived) = self.derived.get(name) {
            return Some(derived);
        }
        if let Some((_, value)) = self.engine_defaults.iter().find(|(setting, _)| *setting == name)
        {
            return Some(value);
        }
        if let Some((_, value)) = self.disk.defaults.iter().find(|(setting, _)| *setting == name) {
            return Some(value);
        }
        // Naming a bucket switches tiered storage on.
        if name == remote_settings::ENABLE && self.remote().is_some() {
            return Some("true");
        }
        self.mode.server(name)?.default
    }

    /// The faults that a check of each value by itself doesn't find.
    fn contradictions(&self) -> Vec<ConfigFault> {
        let mut faults = Vec::new();

        let frames = "uringlog.frames.bytes.max";
        if self.given.contains_key(frames) && self.frames_bytes_max < self.request_bytes_max {
            let text = format!(
                "uringlog.frames.bytes.max is {}, below socket.request.max.bytes {}: such a \
                 request could never be received",
                self.frames_bytes_max, self.request_bytes_max
            );
            faults.push(self.contradiction(frames, text));
        }

        for name in ["log.dirs", "log.dir"] {
            let Some(directory) = self.given.get(name) else { continue };
            if directory.text.contains(',') {
                let text = format!(
                    "{name}: exactly one data directory is supported; join the disks (LVM, RAID), \
                     or move all partitions into one directory with Kafka first"
                );
                faults.push(self.contradiction(name, text));
            }
            if is_meant_for_a_shell(&directory.text) {
                let why =
                    "quotes, ~ and $ would be part of the directory's name; write the full path";
                faults.push(self.contradiction(name, format!("{name}: {why}")));
            }
        }

        let retention_ms = topic::server_value(self, "retention.ms");
        if retention_ms.as_deref() == Some("0") {
            let text = "log.retention.ms, .minutes or .hours must give -1 or at least 1 ms";
            let names = ["log.retention.ms", "log.retention.minutes", "log.retention.hours"];
            let given_name = names.into_iter().find(|name| self.given.contains_key(name));
            faults.push(self.contradiction(given_name.unwrap_or(names[0]), text.to_owned()));
        }

        let lag_ms = |name| topic::server_value(self, name)?.parse::<i64>().ok();
        let is_recorded = self.is_kept(retention::LAG_MIN);
        if !is_recorded && lag_ms("min.compaction.lag.ms") > lag_ms("max.compaction.lag.ms") {
            let min_name = "log.cleaner.min.compaction.lag.ms";
            let max_name = "log.cleaner.max.compaction.lag.ms";
            faults.push(self.contradiction(min_name, format!("{min_name} exceeds {max_name}")));
        }

        for SettingFault { name, text } in authorizer::contradictions(&Values(&self.given)) {
            faults.push(self.contradiction(&name, text));
        }
        for SettingFault { name, text } in self.coordinators.contradictions() {
            faults.push(self.contradiction(&name, text));
        }
        faults
    }

    /// A fault with the message `text`, at the place where the setting `name` was given.
    fn contradiction(&self, name: &str, text: String) -> ConfigFault {
        let origin = match self.given.get(name) {
            Some(value) => value.origin.clone(),
            None => Origin::Flag("default"),
        };
        ConfigFault::Contradiction { origin, text }
    }
}

/// A fault whose origin has not been looked up yet.
struct SettingFault {
    /// The setting at whose origin the fault is reported.
    name: String,
    /// The whole message.
    text: String,
}

/// Typed access to checked values by name. A setting that is not given has its table's default.
///
/// The methods that return no `Option` panic if the setting has no default, or another type.
struct Values<'a>(&'a BTreeMap<&'static str, Value>);

impl<'a> Values<'a> {
    fn optional(&self, name: &str) -> Option<&'a str> {
        let given = self.given(name).map(|value| value.text.as_str());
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

    fn unsigned(&self, name: &str) -> u64 {
        u64::try_from(self.number(name)).expect("the value was checked against its range")
    }

    fn bytes(&self, name: &str) -> ByteCount {
        ByteCount(self.unsigned(name))
    }

    fn flag(&self, name: &str) -> bool {
        self.text(name) == "true"
    }

    fn is_given(&self, name: &str) -> bool {
        self.given(name).is_some()
    }

    /// The value that a source has named, without the fallback to the default.
    fn given(&self, name: &str) -> Option<&'a Value> {
        self.0.get(name)
    }

    fn journal(&self) -> JournalOptions {
        JournalOptions {
            mode: match self.text("journal.enable") {
                "true" => JournalMode::Always,
                "false" => JournalMode::Never,
                _ => JournalMode::Auto,
            },
            bytes: ByteCount(self.unsigned("journal.bytes").next_multiple_of(4096)),
            plan_bytes_max: if self.is_given("journal.plan.bytes.max") {
                self.bytes("journal.plan.bytes.max")
            } else {
                JournalOptions::PLAN_BYTES_AUTO
            },
        }
    }

    fn sync_policy(&self) -> Option<SyncPolicy> {
        let interval_ms = self.unsigned("uringlog.sync.interval.ms");
        if interval_ms == 0 {
            return None;
        }
        let journaled_interval_ms = if self.is_given("uringlog.sync.interval.ms") {
            interval_ms
        } else {
            SyncPolicy::JOURNALED_INTERVAL_MS
        };
        let unsynced_max = match self.unsigned("uringlog.unsynced.bytes.max") {
            0 => None,
            bytes => Some(ByteCount(bytes)),
        };
        Some(SyncPolicy {
            interval_ms,
            journaled_interval_ms,
            bytes: self.bytes("uringlog.sync.bytes"),
            unsynced_max,
            syncs_per_second: self.unsigned("uringlog.sync.per.second"),
            crowded_from: SyncPolicy::CROWDED_FROM,
        })
    }

    fn cleaner(&self) -> CleanerOptions {
        let rate = self.double("log.cleaner.io.max.bytes.per.second");
        let bytes_per_second = if rate < LIMITED_RATE_MAX {
            // At a rate of 0 the cleaner would never finish. Formatting rounds to an integer.
            format!("{:.0}", rate.max(1.0)).parse().ok()
        } else {
            None
        };
        let load_factor = self.text("log.cleaner.io.buffer.load.factor");
        CleanerOptions {
            is_enabled: self.flag("log.cleaner.enable") && self.number("log.cleaner.threads") != 0,
            memory: self.bytes("log.cleaner.dedupe.buffer.size"),
            load_thousandths: topic::millionths(load_factor) / 1000,
            buffer: self.bytes("log.cleaner.io.buffer.size"),
            bytes_per_second,
            backoff_ms: self.unsigned("log.cleaner.backoff.ms"),
        }
    }

    fn double(&self, name: &str) -> f64 {
        self.text(name).parse().expect("the value was checked against its type")
    }

    fn directory(&self) -> Option<PathBuf> {
        self.optional("log.dirs").or_else(|| self.optional("log.dir")).map(PathBuf::from)
    }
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

/// Whether a path begins with a character that only a shell would interpret. A directory that
/// exists under that very name is accepted, because it may hold records.
fn is_meant_for_a_shell(path: &str) -> bool {
    path.starts_with(['~', '$', '"', '\'', '“', '”', '„', '‘']) && !PathBuf::from(path).exists()
}

/// Returns the settings of all sources, the weakest source first, and the syntax faults.
fn read_sources(sources: &Sources, notes: &mut Notes) -> (Vec<Given>, Vec<ConfigFault>) {
    let (mut given, mut errors) = match sources.file.as_deref().map(file::read) {
        None => (Vec::new(), Vec::new()),
        Some(Ok(contents)) => contents,
        Some(Err(fault)) => return (Vec::new(), vec![fault]),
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
    if let Some(durability) = sources.durability {
        given.push(durability_setting(durability, Origin::Flag("--durability")));
    }

    let to_fault = |SyntaxError { origin, text }| ConfigFault::Syntax { origin, text };
    (given, errors.into_iter().map(to_fault).collect())
}

/// The Kafka setting that selects a durability mode.
fn durability_setting(durability: Durability, origin: Origin) -> Given {
    let value = match durability {
        Durability::Device => 1,
        Durability::PageCache => i64::MAX,
    };
    Given::new(DURABILITY_SETTING, value.to_string(), origin)
}

/// Checks each setting, and returns the last valid value of each name.
fn check_settings(
    settings: Vec<Given>,
    mode: Mode,
    notes: &mut Notes,
    faults: &mut Vec<ConfigFault>,
) -> BTreeMap<&'static str, Value> {
    let mut values = BTreeMap::new();
    for setting in settings {
        let (name, value) = match check_setting(setting, mode) {
            Ok(checked) => checked,
            Err(fault) => {
                faults.push(fault);
                continue;
            }
        };
        if let Some(earlier) = values.get(name)
            && let Some(fault) = repetition_fault(name, earlier, &value)
        {
            if share_settings::is_lenient(name) {
                notes.warnings.push(fault.to_string());
            } else {
                faults.push(fault);
            }
        }
        values.insert(name, value);
    }
    values
}

/// The fault if two different values of one name have sources of the same rank. Examples are a
/// flag and `--set`, two of `--set`, and two lines of the file.
fn repetition_fault(name: &str, earlier: &Value, later: &Value) -> Option<ConfigFault> {
    if earlier.origin.rank() != later.origin.rank() || earlier.text == later.text {
        return None;
    }
    let text = format!(
        "{name} is {}, but {} says {}",
        later.shown(name),
        earlier.origin,
        earlier.shown(name)
    );
    Some(ConfigFault::Contradiction { origin: later.origin.clone(), text })
}

/// Checks a value against the type and range of its setting. Returns the setting's name and the
/// value in its canonical spelling.
fn check_setting(given: Given, mode: Mode) -> Result<(&'static str, Value), ConfigFault> {
    let Given { name, value, origin, .. } = given;
    let Some(setting) = prefixed::setting(&name, mode) else {
        return Err(unknown_setting(name, origin));
    };
    let invalid = |mut why: String| {
        if setting.kind == table::ONE {
            why.push_str(
                "; a standalone server has no replication, so set it to 1 if one copy is \
                 enough, or see docs/cluster.md",
            );
        }
        ConfigFault::Value {
            origin: origin.clone(),
            name: setting.name,
            value: value.clone(),
            why,
            allowed: setting.kind.to_string(),
        }
    };

    let plain = match setting.kind {
        value::Kind::Int(..) | value::Kind::Long(..) | value::Kind::Double(..) => {
            without_unit(setting.name, &value).map_err(|error| invalid(error.to_string()))?
        }
        _ => value.clone(),
    };
    let text = setting.kind.check(&plain).map_err(|error| invalid(error.to_string()))?;
    Ok((setting.name, Value { text, origin }))
}

/// The fault for an unknown name, with a hint at the setting that was perhaps meant.
fn unknown_setting(name: String, origin: Origin) -> ConfigFault {
    if let Some(setting) = table::topic_setting(&name)
        && !setting.is_hidden
    {
        let hint = match setting.synonyms.first() {
            Some(synonym) => {
                format!("it is a topic's config, the server's setting is {}", synonym.name)
            }
            None => "it is a topic's config and has no setting of the server".to_owned(),
        };
        return ConfigFault::Unknown { origin, name, hint: Some(hint) };
    }
    let nearest = table::nearest(&name, table::important_names());
    let hint = nearest.map(|known| format!("did you mean {known}?"));
    ConfigFault::Unknown { origin, name, hint }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod access_tests;

#[cfg(test)]
mod forward_tests;
