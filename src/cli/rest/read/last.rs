//! `from=-N`: fetches the ranges that [`crate::query::last`] asks for, from all partitions at once.

use bytes::Buf;

use super::backlog::Context;
use super::progress::Progress;
use super::reader::{FetchSettings, Reader};
use super::shape::Shape;
use super::stream::WAIT;
use crate::client::{Client, Isolation};
use crate::query::last::{self, Mark, Tail};
use crate::rest::RestError;

/// The memory that is reserved for one [`Mark`], whose queue doubles as it grows.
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
    let mut reservation = context.gateway.reserve(0)?;
    let mut tails = Vec::new();
    for (cursor, &start) in progress.cursors.iter().zip(starts) {
        tails.push(Tail::new(start..cursor.next.min(cursor.end), count));
    }

    // Each round reads an earlier range of every partition that has not shown enough records yet.
    loop {
        let mut round = Progress { records_left: u64::MAX, ..progress.clone() };
        for (cursor, tail) in round.cursors.iter_mut().zip(&mut tails) {
            let offsets = tail.step_back().unwrap_or_default();
            cursor.next = offsets.start;
            cursor.end = offsets.end;
        }
        if round.is_done() {
            break;
        }

        let settings = FetchSettings::of(isolation);
        let mut reader = Reader::new(context.clone(), client.clone(), settings, round);
        while !reader.progress().is_done() {
            let mut marks = reader.piece(WAIT).await?;
            while marks.has_remaining() {
                let partition = marks.get_i32();
                let time = marks.get_i64();
                let offset = marks.get_i64();
                let index = progress.cursor_index(partition).expect("it was read");
                let has_grown = tails[index].push(Mark { time, offset });
                if has_grown {
                    reservation.grow(MARK_BYTES)?;
                }
            }
        }
    }

    let first_offsets = context.gateway.compute(move || last::begins(tails, count)).await;
    for (cursor, first_offset) in progress.cursors.iter_mut().zip(first_offsets) {
        if let Some(offset) = first_offset {
            cursor.next = offset;
        }
    }
    Ok(())
}
