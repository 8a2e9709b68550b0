//! The background requests that wait and that are in flight. Requests start in the order of their
//! arrival, as far as the [`Window`] has room, and a long one gets only a piece at a time.

use std::collections::VecDeque;

use super::window::{Foreground, Sample, WINDOW_BYTES_MIN, Window};

/// A request counts as at least this many bytes, because devices also limit their requests.
pub const REQUEST_BYTES_MIN: u64 = 32 << 10;
/// A request stops counting after this time, so that one that hangs holds up no other.
const OVERDUE_US: u64 = 1_000_000;
/// After a pause of this length, the measurements no longer describe the device.
const STALE_US: u64 = 2 * OVERDUE_US;

/// The claim that a request has on the device.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// The request shares the window with all others.
    Ordinary,
    /// The reader's log grows faster than it is read, so the request may slow the producers.
    Outrun,
}

/// Background work that asks for the device.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// The bytes that the caller wants to transfer. It gets a piece, and asks again for the rest.
    pub bytes: u64,
    /// The claim on the device.
    pub class: Class,
}

/// The permission to transfer some bytes of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    pub bytes: u64,
    number: u64,
    room: Room,
    start_us: u64,
    delivered_before: u64,
}

/// The limit that a grant counts against.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Room {
    Probe,
    Window,
    Extra,
}

/// The requests of one data directory. `T` identifies the caller of a request.
#[derive(Debug)]
pub struct Queue<T> {
    window: Window,
    waiting: VecDeque<(T, Request)>,
    in_flight: Vec<Grant>,
    grants: u64,
    delivered: u64,
    last_event_us: u64,
    /// The time during which any request has waited.
    waited_us: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Queue<T> {
        Queue {
            window: Window::new(0, Foreground::default()),
            waiting: VecDeque::new(),
            in_flight: Vec::new(),
            grants: 0,
            delivered: 0,
            last_event_us: 0,
            waited_us: 0,
        }
    }
}

impl<T> Queue<T> {
    pub fn push(&mut self, caller: T, request: Request, now_us: u64, foreground: Foreground) {
        if self.is_idle() && self.last_event_us + STALE_US <= now_us {
            self.window = Window::new(now_us, foreground);
        }
        self.advance_clock(now_us);
        self.waiting.push_back((caller, request));
    }

    /// Starts a waiting request, if there is room for one.
    pub fn grant(&mut self, now_us: u64) -> Option<(T, Grant)> {
        self.advance_clock(now_us);
        self.in_flight.retain(|grant| now_us < grant.start_us + OVERDUE_US);
        if self.window.is_probe_due(now_us) {
            if !self.in_flight.is_empty() {
                return None;
            }
            return self.try_start(0, Room::Probe, WINDOW_BYTES_MIN, now_us);
        }

        let extra_bytes = self.window.extra_bytes();
        if WINDOW_BYTES_MIN <= extra_bytes
            && let Some(index) =
                self.waiting.iter().position(|(_, request)| request.class == Class::Outrun)
            && let Some(started) = self.try_start(index, Room::Extra, extra_bytes, now_us)
        {
            return Some(started);
        }
        self.try_start(0, Room::Window, self.window.bytes(), now_us)
    }

    /// Ends a grant whose bytes the device has transferred.
    pub fn complete(&mut self, grant: Grant, now_us: u64, foreground: Foreground) {
        self.release(grant);
        self.delivered += grant.cost();
        let sample = Sample {
            latency_us: grant.age_us(now_us),
            delivered: self.delivered - grant.delivered_before,
            is_probe: grant.room == Room::Probe,
        };
        self.window.record(sample, now_us, foreground);
    }

    /// Ends a grant whose duration says nothing about the device.
    pub fn release(&mut self, grant: Grant) {
        self.in_flight.retain(|other| other.number != grant.number);
        if grant.room == Room::Probe {
            self.window.postpone_probe(self.last_event_us);
        }
    }

    fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty()
    }

    pub fn waited_us(&self) -> u64 {
        self.waited_us
    }

    fn try_start(
        &mut self,
        index: usize,
        room: Room,
        limit: u64,
        now_us: u64,
    ) -> Option<(T, Grant)> {
        let &(_, request) = self.waiting.get(index)?;
        let in_room = self.in_flight.iter().filter(|grant| grant.room == room);
        let used: u64 = in_room.map(Grant::cost).sum();

        // Two pieces in flight keep the device busy while the next one is handed over. Those of two
        // transfers would cost a seek each.
        let is_halved = self.waiting.len() == 1 && 2 * WINDOW_BYTES_MIN <= limit;
        let share = if is_halved { limit / 2 } else { limit };
        let bytes = request.bytes.min(share - share % REQUEST_BYTES_MIN);
        let grant = Grant {
            bytes,
            number: self.grants,
            room,
            start_us: now_us,
            delivered_before: self.delivered,
        };
        if 0 < used && limit < used + grant.cost() {
            return None;
        }

        let (caller, _) = self.waiting.remove(index)?;
        self.grants += 1;
        self.in_flight.push(grant);
        Some((caller, grant))
    }

    fn advance_clock(&mut self, now_us: u64) {
        if !self.waiting.is_empty() {
            self.waited_us += now_us - self.last_event_us;
        }
        self.last_event_us = now_us;
    }
}

impl Grant {
    pub fn age_us(&self, now_us: u64) -> u64 {
        now_us - self.start_us
    }

    fn cost(&self) -> u64 {
        self.bytes.max(REQUEST_BYTES_MIN)
    }
}
