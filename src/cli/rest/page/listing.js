// Holds the rows that a query selects, and the offsets that were searched for those rows.
//
// Each partition has a range with start <= low <= high <= end. The log has the offsets from start
// to end, and the rows are all matching records from low to high. The older page begins at low and
// the newer page at high, so paging neither skips nor repeats a record.
"use strict";

const PAGE_ROWS = 50;
const FOLLOW_ROWS_MAX = 200;
// Following starts with recent matches, but must not wait for a search of the whole log.
const FOLLOW_LOOK_BACK_RECORDS = 5_000;
// Merging costs a few requests for each partition.
const MERGED_PARTITIONS_MAX = 256;
const RECONNECT_MS = 1_000;

class Listing {
  // The rows are ordered from oldest to newest.
  rows = [];
  ranges = [];
  searched = 0;
  // The phase is reading, following, reconnecting, done, stopped or failed.
  phase = "reading";

  constructor(query, signal) {
    Object.assign(this, { query, signal });
    this.isBackward = Boolean(query.before) || !(query.after || query.from);
  }

  get hasOlder() { return this.ranges.some((it) => it.start < it.low); }
  get hasNewer() { return this.ranges.some((it) => it.high < it.end); }
  get isLogEmpty() { return this.ranges.every((it) => it.start === it.end); }

  get shareSearched() {
    const sum = (size) => this.ranges.reduce((total, it) => total + size(it), 0);
    const all = sum((it) => (this.isBackward ? it.high - it.start : it.end - it.low));
    return all && sum((it) => it.high - it.low) / all;
  }

  // Encodes the edge "low" or "high" as the value of a query's `before` or `after`.
  edge(name) {
    return this.ranges.map((it) => it[name]).join("_");
  }

  async read(partitions) {
    this.ranges = await locate(this.query, partitions, this.signal);
    const searchedMax = this.query.follow ? FOLLOW_LOOK_BACK_RECORDS : Infinity;
    await new Scan(this.query, this.ranges, this.isBackward, this.signal).run((row) => {
      if (row.matches && this.isBackward) this.rows.unshift(row);
      else if (row.matches) this.rows.push(row);
      return ++this.searched < searchedMax && this.rows.length < PAGE_ROWS;
    });
  }

  // Adds new records until the signal aborts. A lost connection resumes at the same offsets.
  async follow() {
    const { topic, partition } = this.query;
    const toRow = rowMaker(this.query);
    for (;;) {
      const from = this.ranges.map((it) => `${it.partition}:${it.high}`).join(",");
      try {
        const parameters = { from, follow: true, ...(partition && { partition }) };
        const response = await requestRecords(topic, parameters, this.signal);
        this.phase = "following";
        await eachRecord(response, (record) => this.append(toRow(record)));
      } catch (error) {
        // A 401 inside a stream has no challenges. The response to the next request has them.
        const hasExpired = error.status === 401 && this.phase === "following";
        if (this.signal.aborted || !(error.isTransient || hasExpired)) throw error;
      }
      this.phase = "reconnecting";
      await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
    }
  }

  append(row) {
    const range = this.rangeOf(row.partition);
    range.high = row.offset + 1;
    range.end = Math.max(range.end, range.high);
    this.searched++;
    if (row.matches) this.rows.push(row);
    if (this.rows.length > FOLLOW_ROWS_MAX) {
      const dropped = this.rows.shift();
      this.rangeOf(dropped.partition).low = dropped.offset + 1;
    }
  }

  rangeOf(partition) {
    if (this.query.partition) return this.ranges[0];
    // A topic can gain partitions while it is followed.
    while (this.ranges.length <= partition) {
      this.ranges.push({ partition: this.ranges.length, start: 0, low: 0, high: 0, end: 0 });
    }
    return this.ranges[partition];
  }
}

// Returns an empty range for each partition, at the offset where the query starts.
async function locate(query, partitions, signal) {
  if (partitions.length > MERGED_PARTITIONS_MAX) {
    throw new Error(`Choose a partition. This topic has ${partitions.length} partitions, and the `
      + `page merges at most ${MERGED_PARTITIONS_MAX}.`);
  }
  const edge = query.before || query.after;
  const offsets = edge ? edge.split("_").map((it) => wholeNumber(it, "offset")) : null;
  const ranges = partitions.map((partition) => ({ partition }));
  await inParallel([...ranges.entries()], async ([index, range]) => {
    const path = `${topicPath(query.topic)}/partitions/${range.partition}/offsets`;
    const { beginning_offset: start, end_offset: end } = await getJson(path, signal);
    const wanted = offsets ? offsets[index] ?? 0 : await startOffset(query, range.partition, signal);
    const offset = Math.max(start, Math.min(wanted, end));
    Object.assign(range, { start, low: offset, high: offset, end });
  });
  return ranges;
}

async function startOffset(query, partition, signal) {
  switch (query.from) {
    case "": return Infinity;
    case "oldest": return 0;
    case "offset": return wholeNumber(query.offset, "offset");
    case "time": {
      const parameters = { partition, from: timeParameter(query.time.trim()) };
      const first = await firstRecord(query.topic, parameters, signal).catch((error) => {
        // The port's own message suggests values that this input does not accept.
        throw error.status === 400 ? invalidTime(query.time) : error;
      });
      return first?.offset ?? Infinity;
    }
    default: throw new Error(`"${query.from}" is not a starting point. Choose one under "Start at".`);
  }
}

function wholeNumber(text, name) {
  if (/^\d+$/.test(text.trim())) return Number(text);
  throw new Error(`The ${name} must consist of digits, but is "${text}".`);
}

// The port parses the time. This function rejects text that the port would read as an offset.
function timeParameter(text) {
  if (/^\d{10}$/.test(text)) return `@${text}000`;
  if (/^\d{13}$/.test(text)) return `@${text}`;
  if (/^(\d{4}-\d\d-\d\d|@\d|\d+[a-z])/.test(text)) return text;
  throw invalidTime(text);
}

function invalidTime(text) {
  return new Error(`"${text}" is not a time. Enter a time such as 2026-11-30 14:00, an age such as `
    + "15m, or a Unix timestamp.");
}
