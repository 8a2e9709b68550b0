//! Looks up host names for HTTP requests, also in a process that can start no further thread.

use std::io::ErrorKind;

use ureq::Error;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::NextTimeout;
use ureq::unversioned::transport::time::Duration;

use crate::threads;

/// ureq's resolver starts a thread for each lookup that has a timeout. If that fails, this one
/// repeats the lookup on the calling thread, with only the C library's timeouts.
#[derive(Debug)]
pub(super) struct NameResolver;

impl Resolver for NameResolver {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, Error> {
        let resolver = DefaultResolver::default();
        match resolver.resolve(uri, config, timeout) {
            Err(Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => {
                threads::note_limit();
                let never = NextTimeout { after: Duration::NotHappening, ..timeout };
                resolver.resolve(uri, config, never)
            }
            outcome => outcome,
        }
    }
}
