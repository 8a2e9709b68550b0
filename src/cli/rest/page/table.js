// Draws a listing: its rows, its status line, and the buttons that depend on its phase.
"use strict";

// A row keeps its node, so that the focus and selected text survive the arrival of new rows.
const rowNodes = new WeakMap();

function drawListing(listing) {
  const { phase, query } = listing;
  const isFollowing = ["following", "reconnecting", "deleted"].includes(phase);
  const isRunning = isFollowing || phase === "reading";
  drawRows(query.from ? listing.rows : listing.rows.toReversed());
  const status = statusText(listing);
  if (byId("status").textContent !== status) byId("status").textContent = status;
  byId("status").ariaBusy = isRunning;
  byId("records").dataset.phase = phase;
  byId("records").hidden = phase === "failed" && listing.searched === 0;
  byId("progress").hidden = phase !== "reading";
  byId("progress").value = listing.shareSearched;
  byId("stop").hidden = !isRunning;
  byId("follow").ariaPressed = isRunning && Boolean(query.follow);
  byId("older").disabled = phase === "reading" || phase === "deleted" || !listing.hasOlder;
  byId("newer").disabled = isRunning || !listing.hasNewer;
}

function statusText(listing) {
  const { phase, query, notice } = listing;
  if (phase === "deleted") return "The topic was deleted. Waiting for a new topic of this name…";
  const omissions = query.follow ? omissionNotes(listing) : [];
  return [notice, statusLine(listing), ...omissions].filter(Boolean).join(" ");
}

function statusLine(listing) {
  const { phase, query, rows, searched, isFiltered } = listing;
  const found = isFiltered
    ? `${counted(rows.length, "matching record")} among ${searched.toLocaleString("en")} searched`
    : counted(rows.length, "record");
  if (phase === "reading") return isFiltered ? `Searching: ${found}…` : "Reading…";
  if (phase === "following") return `Following: ${found}, newest first.`;
  if (phase === "reconnecting") return "The server is unavailable. Reconnecting…";
  if (phase !== "done") return `Stopped with ${found}.`;
  if (!query.topic) return "No topics exist yet, or you are not allowed to see any.";
  if (listing.isLogEmpty) return `This ${query.partition ? "partition" : "topic"} has no records.`;
  if (searched === 0) return `There are no records ${listing.isBackward ? "before" : "after"} this point.`;
  if (rows.length === 0) return `No match in ${counted(searched, "record")}.`;
  return `${found}, ${query.from ? "oldest" : "newest"} first.`;
}

// Returns a sentence for each kind of record that a follower does not show. A number of offsets is
// only an upper bound, because of transaction markers and compaction.
function omissionNotes({ dropped, unread, deleted, backlog, isBehind, isFiltered }) {
  const notes = [];
  if (isBehind) notes.push(`Not read yet: up to ${counted(backlog, "newer record")}.`);
  if (isFiltered) {
    if (dropped) notes.push(`Left out: ${counted(dropped, "older matching record")}.`);
    if (unread) notes.push(`Not searched: up to ${counted(unread, "older record")}.`);
  } else if (dropped || unread) {
    notes.push(`Left out: ${unread ? "up to " : ""}${counted(dropped + unread, "older record")}.`);
  }
  if (deleted) notes.push(`Deleted before they were read: up to ${counted(deleted, "record")}.`);
  return notes;
}

function drawRows(rows) {
  const body = byId("rows");
  const nodes = new Set(rows.map((row) => rowNodes.get(row) ?? createRowNode(row)));
  for (const node of [...body.children]) {
    if (!nodes.has(node)) node.remove();
  }
  let next = body.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else body.insertBefore(node, next);
  }
}

function createRowNode(row) {
  const node = element("tr", "",
    element("td", "", formatTime(row.timestamp)),
    element("td", "number", row.partition),
    element("td", "number", row.offset),
    element("td", "", ...previewNodes(row.key)),
    element("td", "", ...previewNodes(row.value)));
  node.dataset.record = `${row.partition}-${row.offset}`;
  rowNodes.set(row, node);
  return node;
}

// Highlights the open record. The table is one stop for the Tab key, and arrow keys move within it.
function markRow(record) {
  const nodes = [...byId("rows").children];
  const current = nodes.find((it) => it.dataset.record === record);
  const tabStop = nodes.find((it) => it === document.activeElement) ?? current ?? nodes[0];
  for (const node of nodes) {
    node.ariaCurrent = node === current;
    node.tabIndex = node === tabStop ? 0 : -1;
  }
}
