//! Reads a file that no ring can read: one of the plain-file engine, or one that another shard has
//! lent.
//!
//! The bytes that are in the page cache are read at once, and another thread does a blocking read
//! for the rest.

use std::io::IoSliceMut;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use bytes::BytesMut;
use rustix::io::{ReadWriteFlags, preadv2};
use tokio::sync::Semaphore;

use crate::disk::blocking::spawn_blocking;
use crate::disk::{DiskError, plain};
use crate::units::{Position, byte_count};

/// The limit on concurrent blocking reads in the whole process.
const THREADS_MAX: usize = 32;

/// Fills `buffer` with the file's bytes from position `at`, and returns it.
pub async fn read(
    file: Arc<OwnedFd>,
    at: Position,
    mut buffer: BytesMut,
) -> Result<BytesMut, DiskError> {
    static THREADS: Semaphore = Semaphore::const_new(THREADS_MAX);
    // An error is ignored here. If it is more than a cache miss, the blocking read gets it too.
    let cached_bytes =
        preadv2(&file, &mut [IoSliceMut::new(&mut buffer)], at.0, ReadWriteFlags::NOWAIT)
            .unwrap_or(0);
    if cached_bytes == buffer.len() {
        return Ok(buffer);
    }

    let _permit = THREADS.acquire().await;
    let read_rest = move || {
        let rest_at = at + byte_count(cached_bytes);
        match plain::read_at(&file, rest_at, &mut buffer[cached_bytes..]) {
            Ok(()) => Ok(buffer),
            Err(failure) => Err(failure.error),
        }
    };
    spawn_blocking(read_rest).await.expect("a read doesn't panic")
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use rustix::fs::{Advice, fadvise};

    use super::*;
    use crate::shard::runtime::{self, RuntimeKind};

    #[test]
    fn the_bytes_are_the_same_however_many_are_cached() {
        let bytes: Vec<u8> = (0..251).cycle().take(8 << 20).collect();
        let mut file = tempfile::tempfile().expect("a file");
        file.write_all(&bytes).and_then(|()| file.sync_all()).expect("written");
        let file = Arc::new(OwnedFd::from(file));
        let from_5 = |length| {
            let read = read(file.clone(), Position(5), BytesMut::zeroed(length));
            runtime::run(RuntimeKind::Tokio, read).expect("a runtime")
        };
        for cached in [8 << 20, 4 << 20, 0] {
            fadvise(&file, cached, None, Advice::DontNeed).expect("advised");
            assert!(from_5(bytes.len() - 5).expect("read") == bytes[5..]);
        }
        assert!(matches!(from_5(bytes.len()), Err(DiskError::UnexpectedEnd)));
    }
}
