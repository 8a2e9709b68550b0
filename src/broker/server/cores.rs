//! How many shards a start has, and which cores they are pinned to.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use super::cgroup::Cgroups;
use crate::logger;
use crate::ring::affinity;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::start::cores";

/// So many take more than a network card brings. Each further one costs a journal, and splits a
/// client's requests finer.
const SHARDS_DEFAULT_MAX: usize = 8;

/// The number of shards where nobody names one; `docs/dev/decisions.md` has the reason.
pub fn default_shards() -> usize {
    cpus().min(SHARDS_DEFAULT_MAX)
}

/// The cores that the process may run on, or fewer under a cgroup's CPU quota.
pub fn cpus() -> usize {
    let quota = Cgroups::of_process().cpus();
    quota.map_or_else(whole_cpus, |it| it.min(affinity::allowed_cores().len()))
}

/// The cores that the process may run on, or fewer under a CPU quota, which is rounded down.
fn whole_cpus() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// A core that no other server pins a shard to while this exists.
pub(super) struct Claim {
    pub core: usize,
    /// An abstract name needs no directory that all users may write, and goes with its process.
    _name: UnixDatagram,
}

/// Cores for the first of so many shards; the others are left to the scheduler.
pub(super) fn claim(shards: usize) -> Vec<Claim> {
    let cores = affinity::allowed_cores();
    if !affinity::may_pin() {
        logger::warn!(
            target: LOGGER,
            "shards are not pinned to cores: sched_setaffinity is not allowed here"
        );
        return Vec::new();
    }
    // A quota means neighbours on these cores, in containers whose claims can't be seen from here.
    if whole_cpus() < cores.len() {
        return Vec::new();
    }
    claim_among(&cores, shards, "uringlog")
}

fn claim_among(cores: &[usize], shards: usize, prefix: &str) -> Vec<Claim> {
    let claim = |core: &usize| {
        let name = SocketAddr::from_abstract_name(format!("{prefix}/core/{core}")).ok()?;
        Some(Claim { core: *core, _name: UnixDatagram::bind_addr(&name).ok()? })
    };
    cores.iter().filter_map(claim).take(shards).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_servers_share_no_core() {
        let prefix = format!("uringlog-test-{}", std::process::id());
        let claim = |shards| claim_among(&[2, 3, 5], shards, &prefix);
        let cores = |claims: &[Claim]| Vec::from_iter(claims.iter().map(|it| it.core));
        let first = claim(2);
        let second = claim(2);
        let third = claim(2);
        assert_eq!([cores(&first), cores(&second), cores(&third)], [vec![2, 3], vec![5], vec![]]);
    }
}
