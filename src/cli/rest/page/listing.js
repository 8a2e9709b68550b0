// Holds the rows that a query selects, and the offsets that were searched for those rows.
//
// Each partition has a range with start <= low <= high <= end. The log has the offsets from start
// to end, and the rows are all matching records from low to high. The older page begins at low and
// the newer page at high, so paging neither skips nor repeats a record.
"use strict";

const PAGE_ROWS = 50;
// Merging costs a few requests for each partition.
const MERGED_PARTITIONS_MAX = 256;

class Listing {
  // The rows are ordered from oldest to newest.
  rows = [];
  ranges = [];
  searched = 0;
  // The phase is reading, following, reconnecting, deleted, done, stopped or failed.
  phase = "reading";

  // The notice tells the user why this listing has replaced the one before.
  constructor(query, signal, notice = "") {
    Object.assign(this, { query, signal, notice });
    this.isFiltered = Boolean(query.key || query.text);
    this.isBackward = Boolean(query.before) || !(query.after || query.from);
  }

  get hasOlder() { return this.ranges.some((it) => it.start < it.low); }
  get hasNewer() { return this.ranges.some((it) => it.high < it.end); }
  get isLogEmpty() { return this.ranges.every((it) => it.start === it.end); }

  get shareSearched() {
    const all = this.sum((it) => (this.isBackward ? it.high - it.start : it.end - it.low));
    return all && this.sum((it) => it.high - it.low) / all;
  }

  sum(size) {
    return this.ranges.reduce((total, range) => total + size(range), 0);
  }

  // Encodes the edge "low" or "high" as the value of a query's `before` or `after`.
  edge(name) {
    return this.ranges.map((it) => it[name]).join("_");
  }

  async run(topic) {
    await this.read(topic, PAGE_ROWS, Infinity);
  }

  async read(topic, rowsMax, searchedMax) {
    this.topic = topic;
    this.ranges = await locate(topic, this.query, this.signal);
    await new Scan(this).run((row) => {
      if (row.matches && this.isBackward) this.rows.unshift(row);
      else if (row.matches) this.rows.push(row);
      return ++this.searched < searchedMax && this.rows.length < rowsMax;
    });
  }
}

// Returns {partition, start, end} for each partition that the query selects.
async function logBounds(topic, query, signal) {
  const all = await topic.partitions(signal);
  const partitions = query.partition ? [wholeNumber(query.partition, "partition")] : all;
  if (partitions.length > MERGED_PARTITIONS_MAX) {
    throw new Error(`Choose a partition. This topic has ${partitions.length} partitions, and the `
      + `page merges at most ${MERGED_PARTITIONS_MAX}.`);
  }
  const bounds = partitions.map((partition) => ({ partition }));
  await inParallel(bounds, async (it) => {
    Object.assign(it, await topic.offsets(it.partition, signal));
  });
  return bounds;
}

// Returns an empty range for each partition, at the offset where the query starts.
async function locate(topic, query, signal) {
  const edge = query.before || query.after;
  const offsets = edge ? edge.split("_").map((it) => wholeNumber(it, "offset")) : null;
  const ranges = await logBounds(topic, query, signal);
  await inParallel([...ranges.entries()], async ([index, range]) => {
    const { partition, start, end } = range;
    const wanted = offsets
      ? offsets[index] ?? 0
      : await startOffset(topic, query, partition, signal);
    range.low = range.high = Math.max(start, Math.min(wanted, end));
  });
  return ranges;
}

async function startOffset(topic, query, partition, signal) {
  switch (query.from) {
    case "": return Infinity;
    case "oldest": return 0;
    case "offset": return wholeNumber(query.offset, "offset");
    case "time": {
      const parameters = { partition, from: timeParameter(query.time) };
      const first = await topic.firstRecord(parameters, signal).catch((error) => {
        // The port's own message suggests values that this input does not accept.
        throw error.status === 400 ? invalidTime(query.time) : error;
      });
      return first?.offset ?? Infinity;
    }
    default:
      throw new Error(`"${query.from}" is not a starting point. Choose one under "Start at".`);
  }
}
