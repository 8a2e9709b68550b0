//! The division of the process's file descriptors between segment files and connections.
//!
//! If files run out of descriptors, they are closed and opened again, which only costs time. If
//! connections run out, they are refused. So when descriptors are short, connections get more.

/// The reserve is for the shards' rings and pipes, lent files, partitions that are being opened,
/// the monitoring port and outgoing connections. It is at least this fraction of the limit.
const RESERVED_SIXTEENTHS: u64 = 3;
const RESERVED_FOR_PROCESS: u64 = 64;
const RESERVED_FOR_SHARD: u64 = 32;

/// Files get at least the descriptors outside the reserve, divided by this number.
const FILES_FRACTION: u64 = 4;

/// A REST connection has its socket, and its own end of a connection to the broker.
const DESCRIPTORS_PER_REST_CONNECTION: u64 = 2;
/// When descriptors are short, REST connections get at most the sockets divided by this number.
const REST_FRACTION: u64 = 4;

/// The limits on the numbers of open files and connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DescriptorLimits {
    /// The open segment files of all shards.
    pub files: u64,
    /// The connections of all Kafka listeners, with those that the REST port makes.
    pub connections: u64,
    /// The connections to the REST port.
    pub rest_connections: u64,
}

impl DescriptorLimits {
    /// The portions of a process without a limit.
    pub const UNLIMITED: DescriptorLimits =
        DescriptorLimits { files: u64::MAX, connections: u64::MAX, rest_connections: u64::MAX };

    /// Fits these requested numbers into `limit` descriptors. Connections also get all descriptors
    /// that are left over, since `max.connections` can be raised at run time.
    #[must_use]
    pub fn within(self, limit: u64, shards: u64) -> DescriptorLimits {
        let fixed_reserve = RESERVED_FOR_PROCESS + RESERVED_FOR_SHARD * shards;
        let reserved = fixed_reserve.max(limit / 16 * RESERVED_SIXTEENTHS).min(limit / 2);
        let available = limit - reserved;

        let requested_sockets =
            self.connections + DESCRIPTORS_PER_REST_CONNECTION * self.rest_connections;
        let files = available
            .saturating_sub(requested_sockets)
            .max(available / FILES_FRACTION)
            .min(self.files);

        let sockets = available - files;
        let rest_connections = if requested_sockets <= sockets {
            self.rest_connections
        } else {
            self.rest_connections.min(sockets / REST_FRACTION / DESCRIPTORS_PER_REST_CONNECTION)
        };
        let connections = sockets - DESCRIPTORS_PER_REST_CONNECTION * rest_connections;
        DescriptorLimits { files, connections, rest_connections }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The arrays have the files, the connections and the REST connections.
    fn check(limit: u64, [files, connections, rest_connections]: [u64; 3], expected: [u64; 3]) {
        let limits = DescriptorLimits { files, connections, rest_connections }.within(limit, 2);
        assert_eq!([limits.files, limits.connections, limits.rest_connections], expected);
    }

    #[test]
    fn connections_and_files_leave_the_reserve() {
        check(128, [64, 10_000, 0], [16, 48, 0]);
        check(2048, [1024, 10_000, 0], [416, 1248, 0]);
        check(2048, [1024, 10_000, 1024], [416, 936, 156]);
        check(2048, [1024, 100, 0], [1024, 640, 0]);
        check(524_288, [100_000, 10_000, 1024], [100_000, 323_936, 1024]);
    }
}
