//! Keeps bodies that arrive slowly out of the memory that other requests need.
//!
//! Under a memory budget, such a body goes on arriving in a temporary file, as a slow frame of the
//! Kafka port does. It returns to memory when it is whole, or when the disk runs short.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout_at};

use super::memory::Memory;
use crate::config::COPIES_OF_A_BODY;
use crate::net::{DiskRoom, Extent};
use crate::rest::error::RestError;
use crate::rest::gateway::Gateway;

/// Slow bodies stay in memory while all requests hold at most `1 / IDLE_PARTS` of it.
const IDLE_PARTS: usize = 16;

/// The interval at which a whole body in the file checks for memory.
const MEMORY_CHECK_EVERY: Duration = Duration::from_millis(10);

/// The part of a body that has arrived.
pub struct PartialBody<'a> {
    gateway: &'a Gateway,
    memory: &'a mut Memory,
    /// The announced length, or else the limit.
    bytes_max: usize,
    /// This is empty while there is an extent.
    buffer: Vec<u8>,
    extent: Option<Extent>,
}

impl<'a> PartialBody<'a> {
    pub fn new(gateway: &'a Gateway, memory: &'a mut Memory, bytes_max: usize) -> PartialBody<'a> {
        PartialBody { gateway, memory, bytes_max, buffer: Vec::new(), extent: None }
    }

    pub fn bytes(&self) -> usize {
        self.extent.as_ref().map_or(self.buffer.len(), Extent::bytes)
    }

    /// Whether [`PartialBody::note_slow`] could free memory.
    pub fn can_spill(&self) -> bool {
        self.gateway.shared.spill_file.is_some() && !self.buffer.is_empty()
    }

    /// Moves the body to the file if others may need its memory.
    pub async fn note_slow(&mut self) -> Result<(), RestError> {
        if self.can_spill() && !is_idle(self.gateway) {
            self.spill().await?;
        }
        Ok(())
    }

    pub async fn push(&mut self, data: Bytes) -> Result<(), RestError> {
        let needed = self.bytes() + data.len();
        if self.extent.is_none() && self.buffer.capacity() < needed {
            let capacity = (2 * needed).min(self.bytes_max).max(needed);
            self.memory.check(capacity)?;
            if let Err(refusal) = self.memory.grow(&mut self.buffer, capacity) {
                self.spill().await?;
                if self.extent.is_none() {
                    return Err(refusal);
                }
            }
        }

        let Some(extent) = &mut self.extent else {
            self.buffer.extend_from_slice(&data);
            return Ok(());
        };
        if extent.append(data).await.map_err(file_failed)? == DiskRoom::Short {
            self.load().await?;
        }
        Ok(())
    }

    /// Returns the whole body. Spilled bodies return one at a time, each when there is memory to
    /// convert it, because a 503 would cost its sender the long upload.
    pub async fn finish(mut self) -> Result<Vec<u8>, RestError> {
        if self.extent.is_none() {
            return Ok(self.buffer);
        }
        let gateway = self.gateway;
        let needed = COPIES_OF_A_BODY * self.bytes();
        let waiting = async {
            let turn = gateway.shared.spill_turn.clone().lock_owned().await;
            while gateway.limits.in_flight_bytes_max < gateway.in_flight_bytes() + needed
                && !is_idle(gateway)
            {
                sleep(MEMORY_CHECK_EVERY).await;
            }
            turn
        };
        if let Ok(turn) = timeout_at(Instant::now() + gateway.limits.receive_timeout, waiting).await
        {
            self.memory.keep_turn(turn);
        }
        self.load().await?;
        Ok(self.buffer)
    }

    /// Does nothing without a memory budget, or if the disk is short.
    async fn spill(&mut self) -> Result<(), RestError> {
        let Some(file) = &self.gateway.shared.spill_file else { return Ok(()) };
        if file.room().await == DiskRoom::Short {
            return Ok(());
        }
        let buffer = std::mem::take(&mut self.buffer);
        let capacity = buffer.capacity();
        let extent = self.extent.insert(file.extent(self.bytes_max));
        extent.append(buffer).await.map_err(file_failed)?;
        self.memory.release(capacity);
        Ok(())
    }

    async fn load(&mut self) -> Result<(), RestError> {
        let extent = self.extent.take().expect("the body is in the file");
        let mut buffer = Vec::new();
        self.memory.grow(&mut buffer, extent.bytes())?;
        self.buffer = extent.read(buffer).await.map_err(file_failed)?;
        Ok(())
    }
}

fn is_idle(gateway: &Gateway) -> bool {
    gateway.in_flight_bytes() <= gateway.limits.in_flight_bytes_max / IDLE_PARTS
}

fn file_failed(error: io::Error) -> RestError {
    RestError::unavailable(format!(
        "a temporary file in the data directory failed: {error}; nothing was stored"
    ))
}
