//! Reads the responses of a connection between brokers into one buffer that is used again and
//! again.
//!
//! A follower receives everything that is produced, so each response should cost one system call,
//! no copy and no page fault. The size prefix is read together with what follows it. The frame is a
//! slice of the buffer, and the next frame gets the same memory if all slices are dropped by then.

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::connection::{ReadError, read_failure, response_size};
use crate::wire::frame::SIZE_BYTES;

const CAPACITY_MIN: usize = 64 << 10;

/// The buffer shrinks after this many frames in a row that fill less than a quarter of it.
const SMALL_FRAMES_MAX: u32 = 64;

#[derive(Debug)]
pub(super) struct ReadAhead {
    /// The bytes that have been read and belong to no finished frame.
    buffer: BytesMut,
    capacity: usize,
    small_frames: u32,
}

impl ReadAhead {
    pub(super) fn new() -> ReadAhead {
        ReadAhead { buffer: BytesMut::new(), capacity: CAPACITY_MIN, small_frames: 0 }
    }

    /// The next frame, without its size prefix.
    pub(super) async fn frame(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        bytes_max: i32,
    ) -> Result<BytesMut, ReadError> {
        self.fill(stream, SIZE_BYTES).await?;
        let prefix = self.buffer.get_i32().to_be_bytes();
        let size = response_size(prefix, bytes_max)?;
        // Keep a spare byte: a read that does not fill the buffer tells tokio that the socket is
        // drained.
        self.capacity = self.capacity.max((SIZE_BYTES + size + 1).next_power_of_two());
        self.fill(stream, size).await?;
        let frame = self.buffer.split_to(size);
        self.shrink_if_idle(size);
        Ok(frame)
    }

    async fn fill(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        wanted: usize,
    ) -> Result<(), ReadError> {
        if self.buffer.is_empty() || self.buffer.capacity() < wanted {
            self.make_room();
        }
        while self.buffer.len() < wanted {
            let bytes_read = stream.read_buf(&mut self.buffer).await.map_err(read_failure)?;
            if bytes_read == 0 {
                return Err(ReadError::ClosedByBroker);
            }
        }
        Ok(())
    }

    fn make_room(&mut self) {
        if !self.buffer.try_reclaim(self.capacity.saturating_sub(self.buffer.len())) {
            self.replace_buffer();
        }
    }

    fn replace_buffer(&mut self) {
        let mut buffer = BytesMut::with_capacity(self.capacity);
        buffer.extend_from_slice(&self.buffer);
        self.buffer = buffer;
    }

    fn shrink_if_idle(&mut self, size: usize) {
        let is_small = CAPACITY_MIN < self.capacity && size < self.capacity / 4;
        self.small_frames = if is_small { self.small_frames + 1 } else { 0 };
        if SMALL_FRAMES_MAX < self.small_frames {
            self.capacity = CAPACITY_MIN;
            self.replace_buffer();
        }
    }
}
