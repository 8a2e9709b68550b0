// Draws /status. Clients choose the names in it, so they only ever become text nodes.
"use strict";

const REFRESH_MS = 2000;
const PATIENCE_MS = 15000;
const TREND_POINTS = 60;
const ROWS_MAX = 1000;
const UNKNOWN = "–";
const STATES = {
  offline: "offline",
  read_only: "read-only",
  unknown: "its shard does not answer",
};

const trends = new Map();
let limit = 10;
let paused = false;
let round = 0;
let timer;

const byId = (id) => document.getElementById(id);

function element(tag, className, ...children) {
  const made = document.createElement(tag);
  made.className = className;
  made.append(...children);
  return made;
}

const row = (...cells) => element("tr", "", ...cells);
const cell = (...children) => element("td", "", ...children);
const figure = (...children) => element("td", "number", ...children);
const note = (text) => element("div", "note", text);
const named = (name, ...below) =>
  element("td", "name", name.replaceAll("\n", "\\n").replaceAll("\t", "\\t") || '""', ...below);

// Figures in words

const count = (n) => n.toLocaleString("en", { maximumFractionDigits: n < 10 ? 1 : 0 });
const plural = (n, thing) => `${count(n)} ${thing}${n === 1 ? "" : "s"}`;
const bytes = (n) => scaled(n, ["B", "kB", "MB", "GB", "TB"]);
const latency = (us) => scaled(us, ["µs", "ms", "s"]);
const byteRate = (n) => (n === null ? UNKNOWN : `${bytes(n)}/s`);

function scaled(n, units) {
  if (n === null) return UNKNOWN;
  const step = Math.max(0, units.findLastIndex((_, at) => n >= 1000 ** at));
  return `${(n / 1000 ** step).toFixed(step ? 1 : 0)}\u00a0${units[step]}`;
}

function span(ms) {
  const units = [[31557600e3, "year"], [86400e3, "day"], [3600e3, "hour"], [60e3, "minute"]];
  const [length, unit] = units.find(([length]) => ms >= 2 * length) ?? [1e3, "second"];
  return plural(Math.max(1, Math.round(ms / length)), unit);
}

const amount = (run) => `${plural(run.count, "segment")}, ${bytes(run.size_bytes)}`;
const offsets = (run) =>
  run.size_bytes ? `offsets ${count(run.base_offset)} to ${count(run.end_offset - 1)}` : "empty";

function when(next, now) {
  if (next.due_because) return "at the next check";
  const ways = [];
  if (next.at_ms !== null) ways.push(`in ${span(next.at_ms - now)}`);
  if (next.after_bytes !== null) ways.push(`after ${bytes(next.after_bytes)} of new records`);
  return ways.join(", or ");
}

function rule(next) {
  const settings = [next.at_ms !== null && "retention.ms", next.after_bytes !== null && "retention.bytes"];
  return next.due_because ?? `by ${settings.filter(Boolean).join(" or ")}`;
}

// Parts of the page

function trend(name, value) {
  const values = [...(trends.get(name) ?? [value]), value].slice(-TREND_POINTS);
  trends.set(name, values);
  const most = Math.max(1, ...values);
  const [svg, line] = ["svg", "polyline"].map((tag) => document.createElementNS("http://www.w3.org/2000/svg", tag));
  svg.setAttribute("viewBox", `0 -0.2 ${values.length - 1} 1.3`);
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("aria-hidden", "true");
  line.setAttribute("points", values.map((it, at) => `${at},${1 - it / most}`).join(" "));
  svg.append(line);
  return svg;
}

function tiles(status) {
  const tile = (title, value, detail, picture) =>
    element("section", "", element("h2", "", title), element("strong", "", value), note(detail), picture);
  const { bytes_in_per_second: read, bytes_out_per_second: sent, requests_per_second: requests } = status;
  const { disk_free_bytes: free, disk_size_bytes: size } = status;
  const used = size ? 1 - free / size : 0;
  const meter = Object.assign(element("meter", ""), { value: used, high: 0.9, title: "Part of the disk in use" });
  const stored = status.size_bytes === null ? "" : `, ${bytes(status.size_bytes)} by topics`;
  const disk = `${count(100 * used)}% of ${bytes(size)} used${stored}`;
  return [
    tile("In, from producers", byteRate(read), `${count(status.records_in_per_second)} records/s`, trend("in", read)),
    tile("Out, to consumers", byteRate(sent), plural(status.group_count, "group"), trend("out", sent)),
    tile("Requests", `${count(requests)}/s`, plural(status.connections, "connection"), trend("requests", requests)),
    tile("Disk", `${bytes(free)} free`, size ? disk : "", meter),
  ];
}

function groupRow(group) {
  const topics = group.topics.join(", ") + (group.topics_omitted ? ` and ${group.topics_omitted} more` : "");
  const state = { Stable: "active", Empty: "empty" }[group.state] ?? "rebalancing";
  const lag = group.known_lag === null ? ["unknown"] : [count(group.known_lag)];
  if (group.lag !== group.known_lag) lag.push(note("or more"));
  return row(named(group.group, note(topics && `on ${topics}`)), cell(state), figure(count(group.members)), figure(...lag));
}

function stageRow(stage) {
  const figures = [stage.p50_us, stage.p99_us, stage.p99_since_start_us];
  return row(cell(stage.label, note(stage.meaning)), ...figures.map((us) => figure(latency(us))));
}

function segmentLine(partition, now) {
  const { segments, deletes_next: next } = partition;
  if (!segments) return [note(partition.state === "unopened" ? "not opened yet" : UNKNOWN)];
  if (!partition.size_bytes) return [note("empty")];
  const bars = segments.map((run) => {
    const goes = next && run.base_offset < next.segments.end_offset;
    let kind = goes ? "next" : "kept";
    if (run === segments.at(-1)) kind = "active";
    if (goes && next.due_because) kind = "due";
    const bar = element("i", kind);
    bar.style.flexGrow = run.size_bytes;
    bar.title = `${amount(run)}, ${offsets(run)}`;
    return bar;
  });
  const words = [plural(partition.segment_count, "segment")];
  if (partition.compacted) words.push("compacted: the newest record of each key stays");
  if (next) words.push(`${bytes(next.segments.size_bytes)} will be deleted ${when(next, now)}`);
  if (!next && !partition.compacted) words.push("kept for ever");
  return [element("div", "line", ...bars), note(words.join(" · "))];
}

function partitionRow(partition, now) {
  const trouble = [STATES[partition.state], partition.cause].filter(Boolean).join(": ");
  return row(
    named(`${partition.topic}-${partition.partition}`, element("div", "note bad", trouble)),
    figure(bytes(partition.size_bytes)),
    figure(byteRate(partition.bytes_in_per_second)),
    figure(byteRate(partition.bytes_out_per_second)),
    cell(...segmentLine(partition, now)),
  );
}

function deletionRow({ topic, partition, deletes_next: next }, now) {
  const what = cell(amount(next.segments), note(offsets(next.segments)));
  return row(named(`${topic}-${partition}`), what, cell(when(next, now), note(rule(next))));
}

// What stays the same is left alone: a button keeps its focus, and a screen reader its peace.
function update(id, ...children) {
  if (element("div", "", ...children).textContent !== byId(id).textContent) byId(id).replaceChildren(...children);
}

function fill(id, rows, omitted, whenEmpty) {
  byId(id).replaceChildren(...rows);
  const rest = [];
  if (!rows.length) rest.push(byId("match").value ? "Nothing matches." : whenEmpty);
  if (omitted) rest.push(`${count(omitted)} not shown. `);
  if (omitted && limit < ROWS_MAX) rest.push(Object.assign(element("button", "", "Show more"), { onclick: showMore }));
  update(`${id}-rest`, ...rest);
}

function draw(status) {
  const now = status.time_ms;
  const identity = [`broker ${status.broker}`, status.version, plural(status.shards, "shard")];
  update("identity", [...identity, `up ${span(status.uptime_ms)}`].join(" · "));
  const served = `${plural(status.topic_count, "topic")} with ${plural(status.partition_count, "partition")}`;
  const problems = status.problems.map((text) => element("p", "bad", text));
  update("verdict", ...(problems.length ? problems : [element("p", "good", `Healthy: serving ${served}.`)]));
  byId("tiles").replaceChildren(...tiles(status));
  byId("stages").replaceChildren(...status.stages.map(stageRow));
  fill("groups", status.groups.map(groupRow), status.groups_omitted, "No consumer groups yet.");
  const partitions = status.partitions.map((it) => partitionRow(it, now));
  fill("partitions", partitions, status.partitions_omitted, "No topics yet. Try: echo hello | uringlog produce greetings");
  update("retention", `Retention deletes whole segments, oldest first. It checks every ${span(status.retention_check_ms)}.`);
  fill("deletions", status.next_deletions.map((it) => deletionRow(it, now)), 0, "No open partition has anything to delete.");
}

// Asking

async function ask() {
  // Without the user and password that the address may hold: fetch refuses those.
  const url = new URL("status", location.origin + location.pathname);
  url.search = new URLSearchParams({ sort: byId("sort").value, limit, match: byId("match").value.trim() });
  try {
    const answer = await fetch(url, { signal: AbortSignal.timeout(PATIENCE_MS) });
    return answer.ok ? { status: await answer.json() } : { failure: `The broker says: ${await answer.text()}` };
  } catch {
    return { failure: "The broker does not answer. The figures are old; trying again." };
  }
}

async function refresh() {
  const own = ++round;
  const { status, failure } = await ask();
  if (own !== round) return;
  const main = document.querySelector("main");
  main.classList.toggle("stale", !status);
  main.hidden &&= !status;
  if (status) draw(status);
  else update("verdict", element("p", "bad", failure));
  if (!paused && !document.hidden) refreshIn(REFRESH_MS);
}

function refreshIn(ms) {
  clearTimeout(timer);
  timer = setTimeout(refresh, ms);
}

function showMore() {
  limit = Math.min(ROWS_MAX, limit * 5);
  refreshIn(0);
}

byId("sort").onchange = () => refreshIn(0);
byId("match").oninput = () => refreshIn(200);
byId("pause").onclick = () => {
  paused = !paused;
  round++;
  clearTimeout(timer);
  update("pause", paused ? "Resume" : "Pause");
  if (!paused) refreshIn(0);
};
document.onvisibilitychange = () => {
  if (!paused && !document.hidden) refreshIn(0);
};
refresh();
