//! `uringlog recover`: runs crash recovery on a data directory without serving clients, and reports
//! its findings.

use std::io::{self, ErrorKind, Write};
use std::net::{Ipv4Addr, SocketAddr};

use super::args;
use crate::broker::files::remote_guard;
use crate::config::{ConfigError, ServerConfig};
use crate::ring::limits;
use crate::server::lifecycle::ServerOptions;
use crate::server::memory;
use crate::server::{RecoverError, recover};

const NOT_FOR_KAFKA: &str = "not ready for Apache Kafka: some records are only in the bucket; \
                             `uringlog remote download` brings them back to the disk\n";

/// Why the command fails.
#[derive(Debug, thiserror::Error)]
pub enum RecoverCommandError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The directory can't be recovered.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// The directory is recovered, but some data was lost.
    #[error("recovered, but not everything could be kept: see the report")]
    Lossy,
    /// The directory is recovered, but the report can't be written.
    #[error("recovered, but cannot write the report: {0}")]
    Output(io::Error),
}

/// Recovers, and reports on `out`.
///
/// # Errors
/// [`RecoverCommandError`].
pub fn run(options: &args::Recover, out: &mut impl Write) -> Result<(), RecoverCommandError> {
    let mut config = ServerConfig::load(&options.sources())?;
    let shards = memory::fit(&mut config);
    memory::tune_allocator(&config);
    limits::raise_nofile();
    let recovery = recover(ServerOptions {
        directory: options.dir.clone(),
        // A recovery opens no listener, so the address is a placeholder.
        listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into(),
        advertise: None,
        shards,
        engine: args::serve::engine(&config),
        config,
        log_levels: None,
        faults: None,
    })?;
    let warning = if remote_guard::exists(&options.dir) { NOT_FOR_KAFKA } else { "" };
    match write!(out, "{recovery}{warning}").and_then(|()| out.flush()) {
        // Whoever read the output has seen enough.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(RecoverCommandError::Output(error))
        }
        _ if recovery.is_lossy() => Err(RecoverCommandError::Lossy),
        _ => Ok(()),
    }
}
