//! `from=-N`: fetches the ranges that [`crate::query::last`] asks for, from all partitions at once.

use bytes::Buf;

use super::backlog::Context;
use super::progress::{Cursor, Progress};
use super::reader::{Fetching, Reader};
use super::shape::Shape;
use super::stream::WAIT;
use crate::client::{Client, Isolation};
use crate::query::last::{self, Mark, Tail};
use crate::rest::RestError;

/// The memory of a mark in a queue that doubles as it grows.
const MARK_BYTES: usize = 2 * size_of::<Mark>();

/// Moves cursors that stand at their partitions' ends back by `count` records in all. `starts` are
/// the partitions' oldest offsets.
pub async fn rewind(
    context: &Context,
    client: &Client,
    progress: &mut Progress,
    starts: &[i64],
    count: usize,
    isolation: Isolation,
) -> Result<(), RestError> {
    let context = Context { shape: Shape::Marks, ..context.clone() };
    let mut held = context.gateway.reserve(0)?;
    let tail = |(it, start): (&Cursor, &i64)| Tail::new(*start..it.next.min(it.end), count);
    let mut tails: Vec<Tail> = progress.cursors.iter().zip(starts).map(tail).collect();
    loop {
        let mut range = Progress { left: u64::MAX, ..progress.clone() };
        for (cursor, tail) in range.cursors.iter_mut().zip(&mut tails) {
            let offsets = tail.step_back().unwrap_or_default();
            cursor.next = offsets.start;
            cursor.end = offsets.end;
        }
        if range.is_done() {
            break;
        }
        let fetching = Fetching::of(isolation);
        let mut reader = Reader::new(context.clone(), client.clone(), fetching, range);
        while !reader.progress().is_done() {
            let mut marks = reader.piece(WAIT).await?;
            while marks.has_remaining() {
                let place = progress.place(marks.get_i32()).expect("it was read");
                if tails[place].push(Mark { time: marks.get_i64(), offset: marks.get_i64() }) {
                    held.grow(MARK_BYTES)?;
                }
            }
        }
    }
    let begins = context.gateway.compute(move || last::begins(tails, count)).await;
    for (cursor, begin) in progress.cursors.iter_mut().zip(begins) {
        cursor.next = begin.unwrap_or(cursor.next);
    }
    Ok(())
}
