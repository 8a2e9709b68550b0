// A listing that keeps the newest records of a topic while more arrive.
//
// A stream delivers one partition's backlog after the other, so the rows are merged by time, in the
// order of a scan. A backlog that is too large to show is not downloaded: the newest records are
// read again instead. Only a search reads every record, since any of them may match.
"use strict";

const FOLLOW_ROWS_MAX = 200;
// Following starts with recent matches, but must not wait for a search of the whole log.
const FOLLOW_LOOK_BACK_RECORDS = 5_000;
// The backlog is measured each time the stream has delivered this much. A measurement costs a
// request for each partition.
const MEASURE_CHARACTERS = 1 << 20;
const MEASURE_CHARACTERS_PER_PARTITION = 32 << 10;
const RECONNECT_MS = 1_000;
const UNKNOWN_TOPIC = 40401;

class Follower extends Listing {
  // The number of rows that newer rows have displaced.
  dropped = 0;
  // The number of offsets before the rows that were never read. Not every offset is a record.
  unread = 0;
  // The number of offsets that were deleted before the stream reached them.
  deleted = 0;
  // The last record that the stream has delivered from each partition, whether it matches or not.
  #lastRows = new Map();
  #needsNewest = true;

  constructor(query, signal, notice) {
    super({ ...query, from: "", before: "", after: "" }, signal, notice);
  }

  // The number of offsets that are known to follow the rows.
  get backlog() { return this.sum((it) => it.end - it.high); }
  // A partition may end with a transaction marker, which the stream does not deliver.
  get isBehind() { return this.backlog > FOLLOW_ROWS_MAX + this.ranges.length; }

  // Follows the topic until the signal aborts, or until its log is replaced.
  async run(topic) {
    this.topic = topic;
    for (;;) {
      try {
        if (this.#needsNewest) await this.#readNewest();
        else await this.#updateBounds();
        await this.#stream();
        if (this.#needsNewest) continue;
        this.phase = "reconnecting";
      } catch (error) {
        if (this.signal.aborted) throw error;
        this.phase = this.#phaseAfter(error);
      }
      await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
    }
  }

  // Returns the phase in which to wait for the next attempt. Throws an error that would recur.
  #phaseAfter(error) {
    if (error.code === UNKNOWN_TOPIC) return "deleted";
    // The next records are gone, and the log's new bounds will show why.
    if (error.status === 410) return this.phase;
    // A 401 inside a stream has no challenges. The response to the next request has them.
    const hasExpired = error.status === 401 && this.phase === "following";
    if (error.isTransient || hasExpired) return "reconnecting";
    throw error;
  }

  // The old rows stay on the screen until the new ones are complete.
  async #readNewest() {
    const newest = new Listing(this.query, this.signal);
    await newest.read(this.topic, FOLLOW_ROWS_MAX, FOLLOW_LOOK_BACK_RECORDS);
    const { rows, ranges, searched } = newest;
    const unread = newest.sum((it) => it.low - it.start);
    Object.assign(this, { rows, ranges, searched, unread, dropped: 0 });
    // An old match is no place to resume at, because the search has gone on since.
    const lastRows = rows.filter((row) => row.offset + 1 === this.#rangeOf(row.partition).high);
    this.#lastRows = new Map(lastRows.map((row) => [row.partition, row]));
    this.#needsNewest = false;
  }

  async #updateBounds() {
    for (const { partition, start, end } of await logBounds(this.topic, this.query, this.signal)) {
      const range = this.#rangeOf(partition);
      if (end < range.high) throw lostItsEnd(partition);
      this.deleted += Math.max(0, start - range.high);
      const low = Math.max(range.low, start);
      const high = Math.max(range.high, start);
      Object.assign(range, { start, low, high, end });
    }
  }

  // Adds records until the stream ends, or until the newest records have to be read again.
  async #stream() {
    const from = this.ranges.map((it) => `${it.partition}:${this.#resumeOffset(it)}`).join(",");
    const only = this.query.partition && { partition: this.ranges[0].partition };
    const response = await this.topic.records({ from, follow: true, ...only }, this.signal);
    this.phase = "following";
    const toRow = rowMaker(this.query);
    const interval = MEASURE_CHARACTERS + MEASURE_CHARACTERS_PER_PARTITION * this.ranges.length;
    let characters = 0;
    for await (const { lines, length } of arrivals(response)) {
      try {
        for (const line of lines) this.#append(toRow(parseRecord(line)));
      } finally {
        this.#keepNewest();
      }
      characters += length;
      if (characters < interval) continue;
      characters = 0;
      await this.#updateBounds();
      this.#needsNewest = this.isBehind && !this.isFiltered;
      if (this.#needsNewest) return;
    }
  }

  // A stream begins with the last record that was seen. If that offset has another record now, a
  // restore or a power cut has taken the end of the log, and the log has grown again.
  #resumeOffset(range) {
    return Math.max(range.start, this.#lastRows.get(range.partition)?.offset ?? range.high);
  }

  #append(row) {
    const range = this.#rangeOf(row.partition);
    const last = this.#lastRows.get(row.partition);
    const hasChanged = row.offset === last?.offset && row.timestamp !== last.timestamp;
    if (hasChanged) throw lostItsEnd(row.partition);
    if (row.offset < range.high) return;
    this.#lastRows.set(row.partition, row);
    range.high = row.offset + 1;
    range.end = Math.max(range.end, range.high);
    this.searched++;
    if (row.matches) this.rows.push(row);
  }

  #keepNewest() {
    const rows = mergeByAge(this.rows);
    for (const { partition, offset } of rows.slice(0, -FOLLOW_ROWS_MAX)) {
      const range = this.#rangeOf(partition);
      range.low = Math.max(range.low, offset + 1);
      this.dropped++;
    }
    this.rows = rows.slice(-FOLLOW_ROWS_MAX);
  }

  #rangeOf(partition) {
    if (this.query.partition) return this.ranges[0];
    // A topic can gain partitions while it is followed.
    while (this.ranges.length <= partition) {
      this.ranges.push({ partition: this.ranges.length, start: 0, low: 0, high: 0, end: 0 });
    }
    return this.ranges[partition];
  }
}

function lostItsEnd(partition) {
  return new LogReplaced(`Partition ${partition} has lost its newest records.`);
}

// Orders rows from oldest to newest. The rows of each partition are in the order of their offsets,
// and stay so: as in a backward scan, no row counts as newer than the next one of its partition.
// The depth counts only among equal timestamps, so that new rows do not reorder the others.
function mergeByAge(rows) {
  const nextPlaces = new Map();
  const places = rows.toReversed().map((row) => {
    const next = nextPlaces.get(row.partition);
    const place = next && next.timestamp <= row.timestamp
      ? { ...next, row, depth: next.depth + 1 }
      : { row, partition: row.partition, timestamp: row.timestamp, depth: 0 };
    nextPlaces.set(row.partition, place);
    return place;
  });
  return places.sort(compareAge).map((place) => place.row);
}
