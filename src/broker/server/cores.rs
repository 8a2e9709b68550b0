//! Chooses the number of shards, and the cores that they are pinned to.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use crate::internals::Cgroups;
use crate::logger;
use crate::ring::affinity;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::start::cores";

/// This many shards can handle more traffic than a network card delivers. Each further shard costs
/// a journal, and splits a client's requests into smaller parts.
const SHARDS_DEFAULT_MAX: usize = 8;

/// The number of shards if none is configured. `docs/dev/decisions.md` has the reason.
pub fn default_shards() -> usize {
    cpus().min(SHARDS_DEFAULT_MAX)
}

/// The number of cores that the process may run on, or fewer under a cgroup's CPU quota, which is
/// rounded up.
pub fn cpus() -> usize {
    match Cgroups::of_process().cpus() {
        Some(quota) => quota.min(affinity::allowed_cores().len()),
        None => whole_cpus(),
    }
}

/// The number of cores that the process may run on, or fewer under a CPU quota, which is rounded
/// down.
fn whole_cpus() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The reservation of a core. While it exists, no other server pins a shard to that core.
pub(super) struct Claim {
    pub core: usize,
    /// A socket that is bound to the core's name, and so acts as a lock. A name in the abstract
    /// namespace needs no directory that all users may write, and is released when its process
    /// ends.
    _socket: UnixDatagram,
}

/// Claims a free core for each shard. If there are too few, the last shards are left to the
/// scheduler.
pub(super) fn claim(shards: usize) -> Vec<Claim> {
    let cores = affinity::allowed_cores();
    if !affinity::may_pin() {
        logger::warn!(
            target: LOGGER,
            "shards are not pinned to cores: sched_setaffinity is not allowed here"
        );
        return Vec::new();
    }
    // A CPU quota suggests that other containers share these cores, and their claims can't be seen
    // from here.
    if whole_cpus() < cores.len() {
        return Vec::new();
    }
    claim_among(&cores, shards, "uringlog")
}

fn claim_among(cores: &[usize], shards: usize, prefix: &str) -> Vec<Claim> {
    let try_claim = |core: &usize| {
        let name = SocketAddr::from_abstract_name(format!("{prefix}/core/{core}")).ok()?;
        Some(Claim { core: *core, _socket: UnixDatagram::bind_addr(&name).ok()? })
    };
    cores.iter().filter_map(try_claim).take(shards).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_servers_share_no_core() {
        let prefix = format!("uringlog-test-{}", std::process::id());
        let claim = |shards| claim_among(&[2, 3, 5], shards, &prefix);
        let cores = |claims: &[Claim]| claims.iter().map(|claim| claim.core).collect::<Vec<_>>();
        let first = claim(2);
        let second = claim(2);
        let third = claim(2);
        assert_eq!([cores(&first), cores(&second), cores(&third)], [vec![2, 3], vec![5], vec![]]);
    }
}
