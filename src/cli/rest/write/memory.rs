//! Charges a write request's buffers to the memory budget before they are allocated.

use tokio::sync::OwnedMutexGuard;

use crate::rest::budget::Reservation;
use crate::rest::error::RestError;

/// The memory that one write request has reserved. It is released on drop.
pub struct Memory {
    reservation: Reservation,
    /// The part of the reservation that [`Memory::charge_scratch`] has added.
    scratch_bytes: usize,
    /// The turn of a body that has returned from the temporary file.
    turn: Option<OwnedMutexGuard<()>>,
}

impl Memory {
    pub fn new(reservation: Reservation) -> Memory {
        Memory { reservation, scratch_bytes: 0, turn: None }
    }

    /// Makes the next spilled body wait until this request has released its memory.
    pub fn keep_turn(&mut self, turn: OwnedMutexGuard<()>) {
        self.turn = Some(turn);
    }

    /// Counts bytes that are allocated elsewhere.
    pub fn charge(&mut self, bytes: usize) -> Result<(), RestError> {
        self.reservation.grow(bytes)
    }

    /// Fails if `bytes` exceeds the whole memory budget.
    pub fn check(&self, bytes: usize) -> Result<(), RestError> {
        self.reservation.check(bytes)
    }

    /// Makes a separate reservation, for a buffer that outlives the request's other buffers.
    pub fn split_off(&mut self, bytes: usize) -> Result<Reservation, RestError> {
        self.charge(bytes)?;
        Ok(self.reservation.split_off(bytes))
    }

    /// Charges scratch buffers that are reused for each record, so only the largest size counts.
    pub fn charge_scratch(&mut self, bytes: usize) -> Result<(), RestError> {
        if self.scratch_bytes < bytes {
            self.charge(bytes - self.scratch_bytes)?;
            self.scratch_bytes = bytes;
        }
        Ok(())
    }

    /// Gives a buffer at least this capacity.
    pub fn grow<T>(&mut self, buffer: &mut Vec<T>, capacity: usize) -> Result<(), RestError> {
        if buffer.capacity() < capacity {
            self.charge((capacity - buffer.capacity()).saturating_mul(size_of::<T>()))?;
            buffer.reserve_exact(capacity - buffer.len());
        }
        Ok(())
    }

    /// Appends to a list, whose capacity doubles when it is full.
    pub fn push<T>(&mut self, list: &mut Vec<T>, item: T) -> Result<(), RestError> {
        if list.len() == list.capacity() {
            let capacity = (2 * list.len()).max(16);
            self.grow(list, capacity)?;
        }
        list.push(item);
        Ok(())
    }

    /// Shrinks a buffer to its length, and releases the spare capacity.
    pub fn shrink(&mut self, buffer: &mut Vec<u8>) {
        self.reservation.shrink(buffer.capacity() - buffer.len());
        buffer.shrink_to_fit();
    }

    /// Releases the capacity of a buffer that was dropped elsewhere.
    pub fn release(&mut self, bytes: usize) {
        self.reservation.shrink(bytes);
    }

    /// Drops a buffer, and releases its capacity.
    pub fn free(&mut self, buffer: Vec<u8>) {
        self.reservation.shrink(buffer.capacity());
    }
}

/// A buffer that owns its reservation, for `Bytes::from_owner`. The bytes stay charged while a
/// socket's queue holds them, even after the request has ended.
pub struct Counted<R> {
    pub bytes: Vec<u8>,
    pub _reservation: R,
}

impl<R> AsRef<[u8]> for Counted<R> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
