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

const REPLICA_STATES = { out_of_sync: "not in sync", healing: "healing" };
const CONDITIONS = {
  offline: "offline",
  under_min_isr: "below min.insync.replicas",
  under_replicated: "under-replicated",
  reassigning: "being reassigned",
};

const trends = new Map();
let limit = 10;
let paused = false;
let isOpening = false;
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
const command = (text) => element("code", "", text);
const fact = (title, value) => element("div", "", note(title), element("strong", "", value));
const visible = (name) => name.replaceAll("\n", "\\n").replaceAll("\t", "\\t") || '""';
const named = (name, ...below) => element("td", "name", visible(name), ...below);
const groupLink = (group) => Object.assign(element("a", "", visible(group)), { href: `#${new URLSearchParams({ group })}` });
const openGroup = () => new URLSearchParams(location.hash.slice(1)).get("group");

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

const ago = (ms) => (ms === null ? UNKNOWN : `${span(ms)} ago`);
const known = (n) => (n === null ? UNKNOWN : count(n));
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

function uploads(lag) {
  const oldest = `only on the disk for up to ${span(lag.oldest_record_seconds * 1000)}`;
  if (!lag.segments) return lag.oldest_record_seconds ? `records ${oldest}` : "nothing to upload";
  const held = lag.held_by_transaction ? ", held by an open transaction" : "";
  return `${plural(lag.segments, "segment")} (${bytes(lag.bytes)}) to upload, ${oldest}${held}`;
}

// Parts of the page

function trend(name, value) {
  const values = [...(trends.get(name) ?? [value]), value].slice(-TREND_POINTS);
  trends.set(name, values);
  return curve(values.map((it, at) => [at, it]));
}

// Points of time and value, from zero up.
function curve(points) {
  const [first, last] = [points[0][0], points.at(-1)[0]];
  const most = Math.max(1, ...points.map(([, it]) => it));
  const [svg, line] = ["svg", "polyline"].map((tag) => document.createElementNS("http://www.w3.org/2000/svg", tag));
  svg.setAttribute("viewBox", "0 -0.2 1 1.3");
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("aria-hidden", "true");
  line.setAttribute("points", points.map(([at, it]) => `${(at - first) / (last - first)},${1 - it / most}`).join(" "));
  svg.append(line);
  return svg;
}

function tiles(status) {
  const tile = (title, value, detail, ...below) =>
    element("section", "", element("h2", "", title), element("strong", "", value), note(detail), ...below);
  const { bytes_in_per_second: read, bytes_out_per_second: sent, requests_per_second: requests } = status;
  const { disk_free_bytes: free, disk_used_bytes: used, disk_used_percent: percent } = status;
  const meter = Object.assign(element("meter", ""), { value: percent / 100, high: 0.9, title: "Part of the disk in use" });
  const stored = status.size_bytes === null ? "" : `, ${bytes(status.size_bytes)} by topics`;
  const disk = percent === null ? "" : `${percent}% full: ${bytes(used)} used${stored}`;
  const { disk_latency_us: deviceUs, background_wait_ms: waitedMs } = status;
  const device = deviceUs === null ? "" : `latency ${latency(deviceUs)}, background work has waited ${span(waitedMs)}`;
  const { cluster, remote } = status;
  const clusterTile = () => {
    const short = cluster.offline + cluster.under_replicated;
    const own = `this broker: ${count(cluster.replicas.in_sync)} of ${plural(cluster.replica_count, "replica")} in sync`;
    const value = `${count(cluster.partition_count - short)} of ${count(cluster.partition_count)}`;
    return tile("Partitions with a full ISR", value, own, trend("full", cluster.partition_count - short));
  };
  return [
    ...(cluster ? [clusterTile()] : []),
    tile(cluster ? "In, from producers and leaders" : "In, from producers", byteRate(read), `${count(status.records_in_per_second)} records/s`, trend("in", read)),
    tile(cluster ? "Out, to consumers and followers" : "Out, to consumers", byteRate(sent), plural(status.group_count, "group"), trend("out", sent)),
    tile("Requests", `${count(requests)}/s`, plural(status.connections, "connection"), trend("requests", requests)),
    tile("Disk", `${bytes(free)} free`, disk, note(device), meter),
    ...(remote ? [tile("Bucket", bytes(remote.size_bytes), uploads(remote.upload_lag), trend("bucket", remote.size_bytes ?? 0))] : []),
  ];
}

const stateOf = (group) => ({ Stable: "active", Empty: "empty" })[group.state] ?? "rebalancing";

// What is wrong with a group, or with one of its partitions or members.
function trouble({ beyond_end: isBeyondEnd, cause_label: label }) {
  return element("div", isBeyondEnd ? "note bad" : "note warning", isBeyondEnd ? "offset beyond the log's end" : (label ?? ""));
}

// A lower bound of 0 says nothing, and would contradict a trend that rises.
const isLagUnknown = (group) => group.lag === null && !group.known_lag;

// The offsets that were deleted before the group had read them, as far as they can be counted.
function unreadOffsets({ unread_offsets_deleted: n, unread_uncounted_partitions: uncounted }) {
  return n ? `${uncounted.length ? "at least " : ""}${plural(n, "offset")}` : "unknown";
}

function groupRow(group) {
  const topics = group.topics.join(", ") + (group.topics_omitted ? ` and ${group.topics_omitted} more` : "");
  const lag = [isLagUnknown(group) ? "unknown" : count(group.known_lag)];
  if (group.lag === null && group.known_lag) lag.push(note("or more"));
  if (group.trend && group.trend !== "steady") lag.push(note(group.trend));
  const name = element("td", "name", groupLink(group.group), note((group.share ? "share group " : "") + (topics && `on ${topics}`)));
  const lost = group.unread_offsets_deleted ? [element("div", "note bad", `lost ${unreadOffsets(group)}`)] : [];
  return row(name, cell(stateOf(group), trouble(group), ...lost), figure(count(group.members)), figure(...lag));
}

function finding({ cause_label: label, explanation, remedy, commands }) {
  const title = element("strong", "warning", `Likely cause: ${label}`);
  const [what, how] = [explanation, remedy].map((text) => element("p", "", text));
  return element("div", "finding", title, what, how, ...commands.map(command));
}

function groupSummary(group) {
  const lag = isLagUnknown(group) ? "unknown" : count(group.known_lag) + (group.lag === null ? " or more" : "");
  const speed = group.lag_per_second ? ` by ${count(Math.abs(group.lag_per_second))}/s` : "";
  const lastCommit = group.last_commit_age_ms === null ? "never" : ago(group.last_commit_age_ms);
  const facts = [
    fact("Lag", lag),
    fact("Trend", (group.trend ?? "not known yet") + speed),
    group.share ? fact("Type", "share group") : fact("Last commit", lastCommit),
    fact("State", `${stateOf(group)}, ${plural(group.members, "member")}`),
  ];
  const uncounted = group.unread_uncounted_partitions.map((it) => `${it.topic}-${it.partition}`);
  if (group.unread_offsets_deleted || uncounted.length) facts.push(fact("Deleted unread", unreadOffsets(group)));
  const said = group.remark ? [element("p", "", group.remark)] : group.findings.map(finding);
  if (uncounted.length) said.unshift(element("p", "", `Not counted: deletions in ${uncounted.join(", ")}, where the group had no commit.`));
  const parts = [element("div", "facts", ...facts), element("div", "", ...said)];
  if (group.history.length < 2) return parts;
  const points = group.history.map((it) => [-it.age_ms, it.lag]);
  const most = count(Math.max(...group.history.map((it) => it.lag)));
  return [...parts, curve(points), note(`Lag in the last ${span(group.history[0].age_ms)}, at most ${most}`)];
}

function groupPartitionRow(it, isShared) {
  const isHeld = it.last_stable_offset < it.high_watermark;
  return row(
    named(`${it.topic}-${it.partition}`, trouble(it)),
    figure(known(it.lag)),
    figure(it.committed_offset === null && !isShared ? "never" : known(it.committed_offset)),
    figure(known(it.high_watermark), note(isHeld ? `last stable ${count(it.last_stable_offset)}` : "")),
    figure(isShared ? count(it.done_count) : ago(it.last_commit_age_ms)),
    named(it.member ?? (isShared ? "shared" : "no member")),
  );
}

function memberRow(it) {
  const name = named(it.member, note(`${visible(it.client_id)} at ${it.host}`), trouble(it));
  return row(name, figure(known(it.lag)), figure(count(it.partition_count)), figure(ago(it.last_commit_age_ms)));
}

function stageRow(stage) {
  const figures = [stage.p50_us, stage.p99_us, stage.p99_since_start_us];
  return row(cell(stage.label, note(stage.meaning)), ...figures.map((us) => figure(latency(us))));
}

function segmentLine(partition, now) {
  const { segments, remote, hold, deletes_next: next } = partition;
  if (!segments) return [note(partition.state === "unopened" ? "not opened yet" : UNKNOWN)];
  if (!partition.size_bytes && !remote?.size_bytes) return [note("empty")];
  const bars = segments.map((run) => {
    const goes = next && run.base_offset < next.segments.end_offset;
    let kind = goes ? "next" : "kept";
    if (run === segments.at(-1)) kind = "active";
    if (goes && next.due_because) kind = "due";
    const bar = element("i", kind);
    if (run.only_remote) bar.classList.add("remote");
    bar.style.flexGrow = run.size_bytes;
    bar.title = `${amount(run)}, ${offsets(run)}`;
    return bar;
  });
  const words = [plural(partition.segment_count, "segment")];
  if (remote) words.push(`on the disk from offset ${count(remote.local_start)}`);
  if (remote?.upload_lag) words.push(uploads(remote.upload_lag));
  if (partition.compacted) words.push("compacted: the newest record of each key stays");
  if (hold) words.push(`${bytes(hold.size_bytes)} held for the group ${visible(hold.group)}`);
  if (next) words.push(`${bytes(next.segments.size_bytes)} will be deleted ${when(next, now)}`);
  if (partition.topic === "__share_group_state") words.push("pruned: only the current state stays");
  else if (!next && !partition.compacted && !hold?.size_bytes) words.push("kept for ever");
  // A single bar always fills its line, and would look like a full disk.
  const line = bars.length > 1 ? [element("div", "line", ...bars)] : [];
  return [...line, note(words.join(" · "))];
}

function partitionRow(partition, now) {
  const { replica, remote } = partition;
  const words = [STATES[partition.state] ?? REPLICA_STATES[replica?.state], partition.cause ?? replica?.cause];
  if (partition.hold?.blocked) words.push("refuses producers until its hold moves");
  const failure = words.filter(Boolean).join(": ");
  const lag = replica?.lag ? [note(`${plural(replica.lag, "record")} behind its leader`)] : [];
  return row(
    named(`${partition.topic}-${partition.partition}`, element("div", "note bad", failure), ...lag),
    figure(bytes(partition.size_bytes), ...(remote ? [note(`bucket: ${bytes(remote.size_bytes)}`)] : [])),
    figure(byteRate(partition.bytes_in_per_second)),
    figure(byteRate(partition.bytes_out_per_second)),
    cell(...segmentLine(partition, now)),
  );
}

const pageLink = (text, href) => Object.assign(element("a", "", text), { href });

function brokerRow(it, own) {
  const label = `${it.id}${it.id === own ? " (this one)" : ""}`;
  const name = element("td", "name", it.page ? pageLink(label, it.page) : label, note([it.address, it.rack].filter(Boolean).join(", ")));
  const state = element("span", it.state === "up" ? "" : "bad", it.state.replace("_", " "));
  return row(name, cell(state), ...[it.leads, it.replicas, it.out_of_sync].map((n) => figure(count(n))));
}

function controllerRow(it) {
  const state = element("span", { leader: "", follower: "", observer: "warning" }[it.state] ?? "bad", it.state);
  const figures = [known(it.lag), it.state === "leader" ? UNKNOWN : ago(it.fetched_ms_ago)].map((text) => figure(text));
  return row(named(`${it.id}`, note(it.address ?? "")), cell(state), ...figures, cell(it.directory_id ?? UNKNOWN));
}

function replicaLine(it) {
  const state = it.cause ?? (it.lag === null ? "in sync" : `in sync, lag ${count(it.lag)}`);
  const words = [state, it.removing && "being removed", it.eligible && "may lead without loss (ELR)"];
  return element("div", it.in_sync ? "note" : "note warning", `${it.broker}: ${words.filter(Boolean).join("; ")}`);
}

function placementRow({ topic, partition, leader, condition, replicas }) {
  const state = element("div", condition === "reassigning" ? "note" : "note bad", CONDITIONS[condition] ?? "");
  const others = replicas.filter((it) => it.broker !== leader).map(replicaLine);
  return row(named(`${topic}-${partition}`, state), cell(`${leader ?? "none"}`), cell(...others));
}

function drawCluster({ cluster, broker, commands }, unmatched) {
  byId("cluster").hidden = !cluster;
  if (!cluster) return;
  const counts = Object.entries(CONDITIONS).map(([key, words]) => `${count(cluster[key])} ${words}`);
  const scope = "Lags are known where this broker leads; all other sections show only its own replicas.";
  update("cluster-summary", `${plural(cluster.partition_count, "partition")}: ${counts.join(", ")}. ${scope}`);
  update("brokers", ...cluster.brokers.map((it) => brokerRow(it, broker)));
  const { up, voters, observers } = cluster.quorum;
  fill("controllers", [...voters, ...observers].map(controllerRow), 0, up === false ? "No active controller answers." : "Not known.");
  fill("placements", cluster.partitions.map(placementRow), cluster.partitions_omitted, unmatched || "No topics yet.");
  const pages = cluster.brokers.filter((it) => it.page);
  const links = pages.flatMap((it, at) => [at ? ", " : " Others are on the pages of ", pageLink(`broker ${it.id}`, it.page)]);
  update("groups-scope", "These are the groups that this broker coordinates; ", command(commands.list_groups), " shows all.", ...links, links.length ? "." : "");
}

function drawRemote({ remote }) {
  byId("remote").hidden = byId("remote-key").hidden = !remote;
  if (!remote) return;
  const sizes = `${bytes(remote.local_size_bytes)} on the disk, ${bytes(remote.size_bytes)} in ${remote.location ?? "a bucket"}`;
  update("remote-summary", `${plural(remote.partition_count, "tiered partition")}: ${sizes}. The totals count since the start.`);
  const failures = Object.entries(remote.failures).filter(([, n]) => n).map(([work, n]) => `${count(n)} ${work}`);
  update(
    "remote-totals",
    fact("Uploaded", amount({ count: remote.uploaded_segments, size_bytes: remote.uploaded_bytes })),
    fact("Removed from the disk", plural(remote.evicted_segments, "segment")),
    fact("Downloaded", bytes(remote.downloaded_bytes)),
    fact("Deleted", plural(remote.deleted_objects, "object")),
    fact("Failures", failures.join(", ") || "none"),
  );
}

function backlogRow(it) {
  const idle = it.backlog_offsets === 0;
  const state = it.problem
    ? [element("div", "bad", it.problem.cause), note(it.problem.remedy)]
    : [note(idle ? "all forwarded" : it.backlog_offsets === null ? "not known yet" : "records wait")];
  const age = idle || it.backlog_age_ms === null ? UNKNOWN : span(it.backlog_age_ms);
  const figures = [bytes(it.backlog_bytes), known(it.backlog_offsets), age].map((text) => figure(text));
  const mapping = it.hub_topic === null ? UNKNOWN : `${it.hub_topic}-${it.hub_partition}`;
  return row(named(`${it.topic}-${it.partition}`), element("td", "name", mapping), ...figures, element("td", "name", ...state));
}

function drawForward({ forward, time_ms: now }, unmatched) {
  byId("forward").hidden = !forward;
  if (!forward) return;
  const hub = forward.hub === null ? "held for a hub, but none is set" : `to the hub ${forward.hub}`;
  const rare = [["Sent again", forward.resent_records], ["Lost by the hub", forward.lost_records], ["Possibly repeated", forward.possible_repeats]];
  update("forward-summary", `${plural(forward.partition_count, "partition")} ${hub}. The totals count since the start.`);
  const age = forward.backlog_age_ms ? `, ${span(forward.backlog_age_ms)} old` : "";
  update(
    "forward-totals",
    fact("Last success", forward.last_success_ms === null ? "none since the start" : ago(now - forward.last_success_ms)),
    fact("Backlog", bytes(forward.backlog_bytes) + age),
    fact("Forwarded", `${plural(forward.records, "record")}, ${bytes(forward.bytes)}`),
    fact("Skipped", plural(forward.skipped_records, "record")),
    ...rare.filter(([, count]) => count).map(([name, count]) => fact(name, plural(count, "record"))),
  );
  fill("backlogs", forward.partitions.map(backlogRow), forward.partitions_omitted, unmatched || "No topic is forwarded yet.");
}

function deletionRow({ topic, partition, deletes_next: next }, now) {
  const what = cell(amount(next.segments), note(offsets(next.segments)));
  return row(named(`${topic}-${partition}`), what, cell(when(next, now), note(rule(next))));
}

// What stays the same is left alone: a link keeps its focus, a command its selection, and a screen
// reader its peace.
function patch(parent, children) {
  children.forEach((child, at) => {
    const old = parent.childNodes[at];
    if (!old) parent.append(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) patch(old, [...child.childNodes]);
    else old.replaceWith(child);
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

function update(id, ...children) {
  const link = byId(id).contains(document.activeElement) && document.activeElement.href;
  patch(byId(id), [...element("div", "", ...children).childNodes]);
  // The row of a link may have moved.
  if (link) [...byId(id).querySelectorAll("a")].find((it) => it.href === link)?.focus({ preventScroll: true });
}

function fill(id, rows, omitted, whenEmpty) {
  update(id, ...rows);
  const rest = rows.length ? [] : [whenEmpty];
  if (omitted) rest.push(`${count(omitted)} not shown. `);
  if (omitted && limit < ROWS_MAX) rest.push(Object.assign(element("button", "", "Show more"), { onclick: showMore }));
  update(`${id}-rest`, ...rest);
}

// One line names all groups that lag for the same cause.
function lagging(status, cause) {
  const groups = status.lagging.filter((it) => it.cause_label === cause);
  const links = groups.flatMap((it) => [", ", groupLink(it.group)]).slice(1);
  const [noun, verb] = groups.length === 1 ? ["Group", "lags"] : ["Groups", "lag"];
  return element("p", "warning", `${noun} `, ...links, ` ${verb}: ${cause}.`);
}

// The groups that lag are the last of the problems.
function verdict(status) {
  const own = status.problems.length - status.lagging.length - Math.min(1, status.lagging_omitted);
  const problems = [
    ...[...new Set(status.problems.slice(0, own))].map((text) => element("p", "bad", text)),
    ...[...new Set(status.warnings ?? [])].map((text) => element("p", "warning", text)),
    ...[...new Set(status.lagging.map((it) => it.cause_label))].map((cause) => lagging(status, cause)),
    ...(status.lagging_omitted ? [element("p", "warning", status.problems.at(-1))] : []),
  ];
  const served = `${plural(status.topic_count, "topic")} with ${plural(status.partition_count, "partition")}`;
  return problems.length ? problems : [element("p", "good", `Healthy: serving ${served}.`)];
}

function membership({ fenced, broker_epoch: epoch, metadata_offset: offset, controller, controller_id: id, heartbeat_age_seconds: age }) {
  const contact = `controller ${controller ? `${id} at ${controller}` : UNKNOWN}, heartbeat ${ago(age === null ? null : age * 1000)}`;
  return [`${fenced ? "fenced" : "unfenced"} in epoch ${epoch}`, `metadata offset ${count(offset)}`, contact];
}

function listener({ protocol, address, listen_port: port }) {
  return `${address} (${protocol}${port === null ? "" : `, listening on port ${port}`})`;
}

// Undefined while none is open, and null for one that the broker doesn't have.
function drawGroup(group) {
  byId("group").hidden = group === undefined;
  if (group === undefined) return;
  update("group-name", `Group ${visible(group?.group ?? openGroup())}`);
  update("group-summary", ...(group ? groupSummary(group) : [element("p", "", "This broker coordinates no such group.")]));
  byId("group-tables").hidden = !group;
  if (!group) return;
  update("group-offset", group.share ? "Start" : "Committed");
  update("group-recent", group.share ? "Finished after start" : "Last commit");
  const partitions = group.partitions.map((it) => groupPartitionRow(it, group.share));
  fill("group-partitions", partitions, group.partitions_omitted, "It reads no partitions.");
  fill("group-members", group.readers.map(memberRow), group.readers_omitted, "It has no members.");
}

function draw(status) {
  const now = status.time_ms;
  const identity = [`broker ${status.broker}`, status.version, plural(status.shards, "shard")];
  if (status.cluster) identity.push(...membership(status.cluster));
  const served = `${plural(status.topic_count, "topic")} with ${plural(status.partition_count, "partition")}`;
  const internal = status.internal_topic_count ? `, and ${count(status.internal_topic_count)} internal` : "";
  update("identity", [...identity, `up ${span(status.uptime_ms)}`, served + internal].join(" · "));
  update("listeners", `Kafka clients connect to ${status.listeners.map(listener).join(" or ")}.`);
  update("verdict", ...verdict(status));
  update("login-advice", status.login_advice ?? "");
  drawGroup(status.group);
  if (isOpening && status.group !== undefined) byId("group-name").focus();
  isOpening = false;
  byId("tiles").replaceChildren(...tiles(status));
  byId("stages").replaceChildren(...status.stages.map(stageRow));
  const unmatched = byId("match").value && "Nothing matches.";
  drawCluster(status, unmatched);
  drawRemote(status);
  drawForward(status, unmatched);
  const noGroups = status.cluster ? "This broker coordinates no group." : "No consumer groups yet.";
  fill("groups", status.groups.map(groupRow), status.groups_omitted, unmatched || noGroups);
  const partitions = status.partitions.map((it) => partitionRow(it, now));
  const hint = status.cluster
    ? "This broker has no replicas yet."
    : element("span", "", "No topics yet. Try: ", command(status.commands.first_record));
  fill("partitions", partitions, status.partitions_omitted, unmatched || hint);
  update("retention", `Retention deletes whole segments, oldest first. It checks every ${span(status.retention_check_ms)}.`);
  fill("deletions", status.next_deletions.map((it) => deletionRow(it, now)), 0, unmatched || "No open partition has anything to delete.");
}

// Asking

async function ask() {
  // Without the user and password that the address may hold: fetch refuses those.
  const url = new URL("status", location.origin + location.pathname);
  url.search = new URLSearchParams({ sort: byId("sort").value, limit, match: byId("match").value.trim() });
  if (openGroup() !== null) url.searchParams.set("group", openGroup());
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

function closeGroup() {
  const link = groupLink(openGroup()).href;
  history.pushState(null, "", location.pathname + location.search);
  follow();
  [...byId("groups").querySelectorAll("a")].find((it) => it.href === link)?.focus();
}

// The address says which group is open. An answer that is on its way is about another.
function follow() {
  round++;
  isOpening = openGroup() !== null;
  if (!isOpening) drawGroup(undefined);
  refreshIn(0);
}

window.onhashchange = follow;
byId("close").onclick = closeGroup;
document.onkeydown = (event) => {
  if (event.key === "Escape" && openGroup() !== null && event.target !== byId("match")) closeGroup();
};
// The whole row opens its group. The link of the open one changes no address, and leads to it too.
byId("groups").onclick = (event) => {
  const link = event.target.closest("tr")?.querySelector("a");
  if (link?.href === location.href) byId("group-name").focus();
  else if (link !== event.target && getSelection().isCollapsed) link?.click();
};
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
