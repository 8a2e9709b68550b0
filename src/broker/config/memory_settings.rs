//! The defaults that follow the memory budget, and the messages about them at the start.
//!
//! A setting that is given is always obeyed. If such settings need more than the budget, the start
//! warns.

use std::collections::BTreeMap;

use super::memory_budget::{MIB, Mebibytes, MemoryBudget, MemoryUse};
use super::rest::{self, COPIES_OF_A_BODY};
use super::source::Origin;
use super::{ConfigFault, ServerConfig, Value, Values, forward, remote_settings, table};
use crate::coordinator::transactions::TRANSACTIONAL_IDS_MAX;
use crate::units::{ByteCount, u64_of, usize_of};

const BUDGET: &str = "uringlog.memory.bytes.max";
const WRITE_CACHE: &str = "uringlog.write.cache.bytes.max";
const REQUEST: &str = "socket.request.max.bytes";
const FRAMES: &str = "uringlog.frames.bytes.max";
pub(super) const DECOMPRESSED: &str = "uringlog.decompressed.bytes.max";
const CLEANER: &str = "log.cleaner.dedupe.buffer.size";
const UNSYNCED: &str = "uringlog.unsynced.bytes.max";

/// The size of the write cache where no budget lowers it.
pub const WRITE_CACHE_BYTES_DEFAULT: u64 = 256 * MIB;

/// A smaller budget is refused, because its number was probably meant in another unit.
const BUDGET_BYTES_MIN: u64 = 32 * MIB;

/// A request's room for everything but its batch.
const REQUEST_OVERHEAD_BYTES: u64 = 64 << 10;

/// Background syncs begin at the limit on unsynced bytes, divided by this number.
const SYNCS_PER_UNSYNCED_LIMIT: u64 = 4;

/// The settings that size a buffer.
const BUFFER_SETTINGS: [(&str, MemoryUse); 7] = [
    (WRITE_CACHE, MemoryUse::WriteCache),
    (FRAMES, MemoryUse::Requests),
    (REQUEST, MemoryUse::LargestRequest),
    (DECOMPRESSED, MemoryUse::Decompression),
    (CLEANER, MemoryUse::Cleaner),
    (rest::IN_FLIGHT, MemoryUse::Rest),
    (remote_settings::MEMORY, MemoryUse::Remote),
];

/// The values of the settings that nobody gave and that differ from the table's defaults.
pub(super) type Derived = BTreeMap<&'static str, String>;

/// The memory that a configuration needs when all buffers are full.
struct MemoryNeed {
    bytes: u64,
    /// A phrase for each setting that makes a buffer larger than its portion.
    causes: Vec<String>,
}

impl MemoryBudget {
    /// The budget that the settings give in a cgroup with this limit.
    pub(super) fn of(values: &Values<'_>, cgroup_bytes: Option<ByteCount>) -> MemoryBudget {
        let bytes = match values.parsed(BUDGET) {
            None => cgroup_bytes,
            Some(0) => None,
            Some(bytes) => Some(ByteCount(bytes)),
        };
        let shards = values.parsed("uringlog.shards").unwrap_or(1);
        MemoryBudget { bytes, cgroup_bytes, shards, buffer_part_bytes: 0 }
    }
}

impl ServerConfig {
    /// Fits the defaults to the memory budget, for this cgroup limit and this number of shards.
    pub fn fit_memory(&mut self, cgroup_bytes: Option<ByteCount>, shards: usize) {
        let mut memory = MemoryBudget::of(&Values(&self.given), cgroup_bytes);
        memory.shards = shards;
        if memory.bytes.is_some() || self.memory.bytes.is_some() {
            self.derive_defaults(memory);
        } else {
            self.memory = memory;
        }
    }

    /// Replaces the defaults that depend on the budget or on other settings.
    pub(super) fn derive_defaults(&mut self, memory: MemoryBudget) {
        let memory = memory.divided_among(&self.buffers());
        let mut derivation =
            Derivation { values: Values(&self.given), memory, derived: Derived::new() };
        derivation.derive_requests();
        derivation.derive_storage();
        derivation.derive_state();
        derivation.derive_rest();
        if self.remote().is_some() {
            derivation.lower(remote_settings::MEMORY, derivation.portion(MemoryUse::Remote));
        }
        let derived = derivation.derived;

        // Read the values again with the new defaults, and copy the fields that those can change.
        let mut values = self.given.clone();
        for (name, text) in &derived {
            values.insert(name, Value { text: text.clone(), origin: Origin::Flag("default") });
        }
        let fitted = ServerConfig::from_values(values, self.mode);
        self.request_bytes_max = fitted.request_bytes_max;
        self.frames_bytes_max = fitted.frames_bytes_max;
        self.write_cache_bytes_max = fitted.write_cache_bytes_max;
        self.cleaner.memory = fitted.cleaner.memory;
        self.sync = fitted.sync;
        self.connections_max = fitted.connections_max;
        self.partitions_max = fitted.partitions_max;
        self.coordinators.groups.groups_max = fitted.coordinators.groups.groups_max;
        self.rest.limits = fitted.rest.limits;
        if let Some(forward) = &mut self.forward {
            forward.memory_bytes = memory.limit(MemoryUse::Forward, forward::MEMORY_BYTES_MAX);
        }
        self.memory = memory;
        self.derived = derived;
    }

    /// The settings whose defaults the memory budget has replaced, with the values in force.
    pub fn fitted_to_memory(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut settings = Vec::new();
        if self.memory.bytes.is_some() {
            settings.extend(self.derived.iter().map(|(name, value)| (*name, value.as_str())));
        }
        settings.into_iter()
    }

    /// The number of transactional ids that a partition of their coordinator may have.
    pub fn transactional_ids_max(&self) -> usize {
        let partitions = u64::from(self.coordinators.transaction_topic.partitions);
        let portion = self.memory.portion(MemoryUse::TransactionalIds).unwrap_or(u64::MAX);
        let per_partition = portion / partitions;
        usize_of(per_partition.clamp(1, u64_of(TRANSACTIONAL_IDS_MAX)))
    }

    /// A line about the budget, its source, and the limits that clients notice; `None` without a
    /// budget.
    pub fn memory_summary(&self) -> Option<String> {
        let bytes = self.memory.bytes?;
        let is_from_cgroup = self.derived.contains_key(BUDGET);
        let source = if is_from_cgroup { "the cgroup's limit" } else { BUDGET };
        let mut text = format!("{} ({source})", Mebibytes(bytes.0));
        if self.derived.contains_key(REQUEST) {
            let request = Mebibytes(self.request_bytes_max.0);
            text += &format!("; the largest request is {request} ({REQUEST})");
        }
        if self.rest.address.is_some() && self.derived.contains_key(rest::BODY) {
            let body = Mebibytes(u64_of(self.rest.limits.body_bytes_max));
            text += &format!("; the largest HTTP body is {body} ({})", rest::BODY);
        }
        Some(text)
    }

    /// A sentence for each reason why the server may use more memory than it has.
    pub fn memory_warnings(&self) -> Vec<String> {
        let MemoryBudget { bytes: Some(ByteCount(budget)), cgroup_bytes, shards, .. } = self.memory
        else {
            return Vec::new();
        };
        let mut warnings = Vec::new();
        if let Some(ByteCount(cgroup_limit)) = cgroup_bytes
            && cgroup_limit < budget
        {
            warnings.push(format!(
                "{BUDGET} is {}, more than the cgroup's limit of {}: the kernel may kill the \
                 server. Remove the setting, or raise the limit",
                Mebibytes(budget),
                Mebibytes(cgroup_limit)
            ));
        }

        let MemoryNeed { bytes: needed, mut causes } = self.memory_needed();
        if shards > self.memory.shards_max() {
            causes.push(format!("{shards} shards"));
        }
        if budget < needed && !causes.is_empty() {
            warnings.push(format!(
                "the settings add up to {} of memory, more than the limit of {}: under load the \
                 kernel may kill the server. Give it more memory, or lower or remove these: {}",
                Mebibytes(needed),
                Mebibytes(budget),
                causes.join(", ")
            ));
        } else if budget < needed.max(BUDGET_BYTES_MIN) {
            warnings.push(format!(
                "the memory budget is below {}: under load the kernel may kill the server. Give \
                 it more memory",
                Mebibytes(needed.max(BUDGET_BYTES_MIN))
            ));
        }
        warnings
    }

    pub(super) fn memory_fault(&self) -> Option<ConfigFault> {
        let bytes: u64 = Values(&self.given).parsed(BUDGET)?;
        let why = format!("write a number of bytes, at least {BUDGET_BYTES_MIN}");
        (1..BUDGET_BYTES_MIN).contains(&bytes).then(|| self.fault(BUDGET, &why))
    }

    fn memory_needed(&self) -> MemoryNeed {
        let memory = &self.memory;
        let mut needed = memory.fixed_bytes();
        let mut causes = Vec::new();
        for user in self.buffers() {
            let portion = memory.portion(user).unwrap_or(0);
            let Some((name, _)) = BUFFER_SETTINGS.iter().find(|(_, buffer)| *buffer == user) else {
                needed = needed.saturating_add(memory.bytes_of(user, portion));
                continue;
            };
            // Only the write cache's -1, which stands for its default size, fails to parse.
            let value = self.value(name).and_then(|text| text.parse().ok());
            let value = value.unwrap_or(WRITE_CACHE_BYTES_DEFAULT);
            let bytes = memory.bytes_of(user, value);
            needed = needed.saturating_add(bytes);
            if portion < value {
                causes.push(format!("{} ({})", self.raised_by(name), Mebibytes(bytes)));
            }
        }
        MemoryNeed { bytes: needed, causes }
    }

    /// The buffers that this server has.
    fn buffers(&self) -> Vec<MemoryUse> {
        let mut buffers = MemoryUse::COMMON_BUFFERS.to_vec();
        if self.cleaner.is_enabled {
            buffers.push(MemoryUse::Cleaner);
        }
        if self.rest.address.is_some() {
            buffers.push(MemoryUse::Rest);
        }
        if self.remote().is_some() {
            buffers.push(MemoryUse::Remote);
        }
        if self.forward.is_some() {
            buffers.push(MemoryUse::Forward);
        }
        if self.cluster.is_some() {
            buffers.push(MemoryUse::Replication);
        }
        buffers
    }

    /// The given setting that has raised `name` above its portion. Usually that is `name` itself.
    fn raised_by(&self, name: &'static str) -> &'static str {
        let others: &[&'static str] = match name {
            rest::IN_FLIGHT => &[rest::DECODED, rest::BODY],
            _ => &["message.max.bytes"],
        };
        let mut candidates = [name].into_iter().chain(others.iter().copied());
        candidates.find(|candidate| self.given.contains_key(candidate)).unwrap_or(name)
    }
}

/// Works out the defaults one after the other, since some depend on others.
struct Derivation<'a> {
    values: Values<'a>,
    memory: MemoryBudget,
    derived: Derived,
}

impl Derivation<'_> {
    fn derive_requests(&mut self) {
        let Some(ByteCount(budget)) = self.memory.bytes else { return };
        self.set(BUDGET, budget);

        // A request has to hold the largest batch, and to fit into the given memory for requests.
        let batch_bytes = self.values.unsigned("message.max.bytes");
        let request_limit = self
            .portion(MemoryUse::LargestRequest)
            .max(batch_bytes + REQUEST_OVERHEAD_BYTES)
            .min(self.given(FRAMES).unwrap_or(u64::MAX));
        let request_bytes = self.lower(REQUEST, request_limit);

        // One request at a time may exceed the memory for requests, so the portion may be smaller
        // than the largest request.
        let frames_without_budget = default_of(FRAMES).max(request_bytes);
        self.set(FRAMES, self.portion(MemoryUse::Requests).min(frames_without_budget));
        self.lower(DECOMPRESSED, self.portion(MemoryUse::Decompression).max(batch_bytes));
    }

    fn derive_storage(&mut self) {
        if let Some(portion) = self.memory.portion(MemoryUse::WriteCache) {
            self.set(WRITE_CACHE, portion.min(WRITE_CACHE_BYTES_DEFAULT));
        }
        self.lower(CLEANER, self.portion(MemoryUse::Cleaner));
        let unsynced = self.portion(MemoryUse::Unsynced);
        self.lower(UNSYNCED, unsynced);
        self.lower("uringlog.sync.bytes", unsynced / SYNCS_PER_UNSYNCED_LIMIT);
    }

    fn derive_state(&mut self) {
        self.lower("max.connections", self.portion(MemoryUse::Connections));
        self.lower("uringlog.partitions.max", self.portion(MemoryUse::Partitions));
        let coordinators = self.values.unsigned("offsets.topic.num.partitions");
        self.lower("uringlog.groups.max", self.portion(MemoryUse::Groups).div_ceil(coordinators));
    }

    /// The limits of the REST port also grow with one another, with a budget or without.
    fn derive_rest(&mut self) {
        let copies = u64_of(COPIES_OF_A_BODY);
        let portion = self.memory.portion(MemoryUse::Rest);
        let room = match portion {
            Some(portion) => portion.max(self.given(rest::IN_FLIGHT).unwrap_or(0)),
            None => u64::MAX,
        };

        // All copies of a decoded body have to fit into the room, unless a larger body is given.
        let decoded_default = default_of(rest::DECODED)
            .min(room.div_ceil(copies))
            .max(self.given(rest::BODY).unwrap_or(0));
        let decoded_bytes = self.set(rest::DECODED, decoded_default);
        if portion.is_some() {
            self.lower(rest::BODY, decoded_bytes);
        }
        let in_flight_bytes = default_of(rest::IN_FLIGHT).min(room).max(copies * decoded_bytes);
        self.set(rest::IN_FLIGHT, in_flight_bytes);

        let connections = self.portion(MemoryUse::RestConnections);
        self.lower(rest::CONNECTIONS, connections);
        self.lower(rest::FOLLOWERS, connections / 2);
    }

    /// The user's portion, which is unlimited without a budget.
    fn portion(&self, user: MemoryUse) -> u64 {
        self.memory.portion(user).unwrap_or(u64::MAX)
    }

    /// The given value of a setting. A value of -1 counts as not given.
    fn given(&self, name: &str) -> Option<u64> {
        self.values.given(name)?.text.parse().ok()
    }

    /// Lowers a setting's default to `max`, and returns the value in force.
    fn lower(&mut self, name: &'static str, max: u64) -> u64 {
        self.set(name, default_of(name).min(max))
    }

    /// Replaces a setting's default, and returns the value in force.
    fn set(&mut self, name: &'static str, value: u64) -> u64 {
        if let Some(given) = self.given(name) {
            return given;
        }
        if value != default_of(name) {
            self.derived.insert(name, value.to_string());
        }
        value
    }
}

/// The default in the table of settings. A default of -1 is returned as `u64::MAX`.
fn default_of(name: &str) -> u64 {
    let default = table::server(name).and_then(|setting| setting.default);
    default.expect("the setting has a default").parse().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Sources;

    const FEATURES: [&[&str]; 3] = [
        &["uringlog.rest=127.0.0.1:8082"],
        &["uringlog.remote=s3://logs"],
        &[
            "node.id=1",
            "process.roles=broker",
            "controller.quorum.bootstrap.servers=127.0.0.1:9093",
        ],
    ];

    fn with_features(chosen: usize) -> ServerConfig {
        let features = FEATURES.iter().enumerate().filter(|(bit, _)| chosen >> bit & 1 == 1);
        let set = features.flat_map(|(_, set)| set.iter().copied().map(str::to_owned)).collect();
        ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid")
    }

    #[test]
    fn the_buffers_fit_the_budget_or_the_start_warns() {
        for chosen in 0..1 << FEATURES.len() {
            let mut config = with_features(chosen);
            assert_eq!(config.buffers().len(), 19 + usize_of(chosen.count_ones().into()));
            for mebibytes in [32, 48, 64, 100, 128, 200, 256, 512, 1000, 1024, 4096, 65_536] {
                for shards in [1, 2, 3, 8, 16, 64] {
                    let budget = mebibytes * MIB;
                    config.fit_memory(Some(ByteCount(budget)), shards);
                    let needed = config.memory_needed().bytes;
                    let case = format!("{chosen:b}, {mebibytes} MiB, {shards} shards: {needed}");
                    assert_eq!(config.memory_warnings().is_empty(), needed <= budget, "{case}");
                    let is_default = shards <= config.memory.shards_max();
                    if is_default && 64 <= mebibytes {
                        assert!(needed <= budget, "{case}");
                    }
                    if is_default && 128 <= mebibytes {
                        assert!(needed <= budget / 4 * 3, "{case}");
                    }
                }
            }
        }
    }
}
