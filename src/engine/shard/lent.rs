//! Reading a file that another shard has lent, where it can't be spliced (TLS). This shard's ring
//! doesn't know the file, so what the page cache has is taken at once, and a thread waits for the
//! rest.

use std::io::IoSliceMut;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use bytes::BytesMut;
use rustix::io::{ReadWriteFlags, preadv2};
use tokio::sync::Semaphore;

use crate::disk::{DiskError, plain};
use crate::tasks;
use crate::units::{Position, byte_count};

/// Reads of the whole process that wait for the disk at a time.
const THREADS_MAX: usize = 32;

pub async fn read(
    file: Arc<OwnedFd>,
    at: Position,
    mut buffer: BytesMut,
) -> Result<BytesMut, DiskError> {
    static THREADS: Semaphore = Semaphore::const_new(THREADS_MAX);
    // A real error comes again below.
    let cached = preadv2(&file, &mut [IoSliceMut::new(&mut buffer)], at.0, ReadWriteFlags::NOWAIT)
        .unwrap_or(0);
    if cached == buffer.len() {
        return Ok(buffer);
    }
    let _turn = THREADS.acquire().await;
    let rest = move || {
        plain::read_at(&file, at + byte_count(cached), &mut buffer[cached..]).map(|()| buffer)
    };
    tasks::spawn_blocking(rest).await.expect("a read doesn't panic").map_err(|it| it.1)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use rustix::fs::{Advice, fadvise};

    use super::*;
    use crate::shard::runtime::{self, RuntimeKind};

    #[test]
    fn the_bytes_are_the_same_however_many_are_cached() {
        let bytes = Vec::from_iter((0..251).cycle().take(8 << 20));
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
