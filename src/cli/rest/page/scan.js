// Reads partitions forwards or backwards, filters their records, and merges them by time.
// Only previews are kept, so the memory does not depend on the size of the records.
"use strict";

// A chunk is the response to one request. Chunks start small and grow towards these sizes.
const CHUNK_CHARACTERS = 4 << 20;
const BUFFERED_RECORDS_MAX = 50_000;
// The first chunks of all partitions should fill a page together.
const FIRST_RECORDS = 64;
const FIRST_CHUNK_RECORDS_MIN = 8;

// Orders records of different partitions from oldest to newest. The depth counts the records that
// follow in the same partition. A burst gives many records one timestamp, and the depth interleaves
// those records, so that no partition hides the others.
function compareAge(a, b) {
  return a.timestamp - b.timestamp || b.depth - a.depth || a.partition - b.partition;
}

// Extends the ranges of a listing (see listing.js) in one direction, one record at a time.
class Scan {
  constructor({ topic, query, ranges, isBackward, signal }) {
    Object.assign(this, { topic, toRow: rowMaker(query), isBackward, signal });
    const count = Math.max(FIRST_CHUNK_RECORDS_MIN, Math.ceil(FIRST_RECORDS / ranges.length));
    // The next row of a partition is the last element of its buffer.
    this.cursors = ranges.map((range) => ({ range, buffer: [], count }));
  }

  offsetsLeft(range) {
    return this.isBackward ? range.low - range.start : range.end - range.high;
  }

  // Passes rows to `accept` until the partitions end or `accept` returns false.
  async run(accept) {
    const needsChunk = (it) => it.buffer.length === 0 && this.offsetsLeft(it.range) > 0;
    await inParallel(this.cursors.filter(needsChunk), (it) => this.fill(it));
    for (let cursor = this.nextCursor(); cursor; cursor = this.nextCursor()) {
      const row = cursor.buffer.pop();
      if (this.isBackward) cursor.range.low = row.offset;
      else cursor.range.high = row.offset + 1;
      if (!accept(row)) return;
      if (needsChunk(cursor)) await this.fill(cursor);
    }
  }

  // Both directions give the same order.
  nextCursor() {
    let best = null;
    for (const cursor of this.cursors) {
      if (cursor.buffer.length === 0) continue;
      const isOlder = best && compareAge(cursor.buffer.at(-1), best.buffer.at(-1)) < 0;
      if (!best || isOlder !== this.isBackward) best = cursor;
    }
    return best;
  }

  async fill(cursor) {
    const { range, count } = cursor;
    const bounds = this.isBackward
      ? { from: -count, until: range.low }
      : { from: range.high, until: range.end, limit: count };
    const parameters = { partition: range.partition, ...bounds };
    const response = await this.topic.records(parameters, this.signal);
    const rows = [];
    const length = await eachRecord(response, (record) => rows.push(this.toRow(record)));
    if (rows.length === 0) {
      // The remaining offsets are transaction markers, or compaction has removed their records.
      if (this.isBackward) range.low = range.start;
      else range.high = range.end;
      return;
    }
    for (const row of rows) row.depth = range.end - row.offset;
    cursor.buffer = this.isBackward ? rows : rows.reverse();
    const fitting = CHUNK_CHARACTERS * rows.length / length;
    const share = BUFFERED_RECORDS_MAX / this.cursors.length;
    cursor.count = Math.ceil(Math.min(4 * count, fitting, share));
  }
}
