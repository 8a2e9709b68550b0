//! `from=-N`: where the last records begin, all partitions together.
//!
//! Offsets don't count records: transaction markers, aborted records and compaction leave gaps. So
//! the partitions are read backwards in growing steps, until each has shown enough records.

use std::collections::VecDeque;

use bytes::Buf;

use super::backlog::Context;
use super::progress::{Cursor, Progress};
use super::reader::{Fetching, Reader};
use super::shape::Shape;
use super::stream::WAIT;
use crate::client::{Client, Isolation};
use crate::query::bounds::{Mark, last_begins};
use crate::rest::{Reservation, RestError};

/// Each step back is this many times as long as the one before.
const STEP_FACTOR: i64 = 4;
/// Memory of a mark in a queue that doubles as it grows.
const MARK_BYTES: usize = 2 * size_of::<Mark>();

/// Moves cursors that stand at their partitions' ends back by `count` records in all. `starts` are
/// the partitions' oldest offsets.
pub async fn rewind(
    (context, client): (&Context, &Client),
    progress: &mut Progress,
    starts: &[i64],
    (count, isolation): (usize, Isolation),
) -> Result<(), RestError> {
    let context = Context { shape: Shape::Marks, ..context.clone() };
    let mut held = context.gateway.reserve(0)?;
    let mut tails = vec![VecDeque::<Mark>::new(); starts.len()];
    let mut range = Progress { left: u64::MAX, ..progress.clone() };
    let mut step = i64::try_from(count).unwrap_or(i64::MAX);
    loop {
        for ((cursor, start), tail) in range.cursors.iter_mut().zip(starts).zip(&tails) {
            let end = cursor.next.min(cursor.end);
            let next = if tail.len() < count { end.saturating_sub(step).max(*start) } else { end };
            *cursor = Cursor { next, end, ..*cursor };
        }
        if range.is_done() {
            break;
        }
        let fetching = Fetching::of(isolation);
        let reader = Reader::new(context.clone(), client.clone(), fetching, range.clone());
        prepend(reader, &mut tails, count, &mut held).await?;
        step = step.saturating_mul(STEP_FACTOR);
    }
    let begins = context.gateway.compute(move || last_begins(tails, count)).await;
    for (cursor, begin) in progress.cursors.iter_mut().zip(begins) {
        cursor.next = begin.unwrap_or(cursor.next);
    }
    Ok(())
}

/// Puts the reader's last records before each tail, until that has `count`.
async fn prepend(
    mut reader: Reader,
    tails: &mut [VecDeque<Mark>],
    count: usize,
    held: &mut Reservation,
) -> Result<(), RestError> {
    let mut earlier = vec![VecDeque::<Mark>::new(); tails.len()];
    while !reader.progress().is_done() {
        let mut marks = reader.piece(WAIT).await?;
        while marks.has_remaining() {
            let place = reader.progress().place(marks.get_i32()).expect("it was read");
            earlier[place].push_back((marks.get_i64(), marks.get_i64()));
            if count < earlier[place].len() + tails[place].len() {
                earlier[place].pop_front();
            } else {
                held.grow(MARK_BYTES)?;
            }
        }
    }
    for (tail, mut earlier) in tails.iter_mut().zip(earlier) {
        earlier.append(tail);
        *tail = earlier;
    }
    Ok(())
}
