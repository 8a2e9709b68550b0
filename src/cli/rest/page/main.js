// Connects the controls to the query, which is stored in the fragment of the page's address.
// A control changes the address, and `load` shows the records that the address selects.
"use strict";

const FORM_FIELDS = ["topic", "partition", "from", "time", "offset", "key", "text"];
const QUERY_FIELDS = [...FORM_FIELDS, "before", "after", "follow", "record"];
const DRAW_INTERVAL_MS = 200;

let listing = null;
let listingRequests = new AbortController();

function addressQuery() {
  const parameters = new URLSearchParams(location.hash.slice(1));
  return Object.fromEntries(QUERY_FIELDS.map((name) => [name, parameters.get(name) ?? ""]));
}

function formQuery() {
  const names = FORM_FIELDS.filter((name) => !byId(name).disabled);
  return Object.fromEntries(names.map((name) => [name, byId(name).value]));
}

function fragment(query) {
  return `#${new URLSearchParams(Object.entries(query).filter(([, value]) => value))}`;
}

function amendAddress(changes) {
  history.replaceState(null, "", fragment({ ...addressQuery(), ...changes }));
}

function go(query, options) {
  if (fragment(query) !== location.hash) history.pushState(null, "", fragment(query));
  return load(options);
}

// The offsets in the address belong to `topic` if it is given, and else to whichever topic has the
// name now.
async function load({ topic, notice } = {}) {
  listingRequests.abort();
  const requests = listingRequests = new AbortController();
  const query = addressQuery();
  const own = listing = new (query.follow ? Follower : Listing)(query, requests.signal, notice);
  const timer = setInterval(draw, DRAW_INTERVAL_MS);
  byId("error").hidden = true;
  showDetails(null, "");
  draw();
  try {
    await fillForm(own.query, own.signal);
    if (own.query.topic) await showTopic(own, topic ?? new Topic(own.query.topic));
    own.phase = "done";
  } catch (error) {
    if (own.signal.aborted) {
      own.phase = "stopped";
    } else if (error instanceof LogReplaced) {
      amendAddress({ before: "", after: "", record: "" });
      load({ notice: `${error.message} The list has started over.` });
    } else {
      own.phase = "failed";
      showError(error);
    }
  }
  requests.abort();
  clearInterval(timer);
  draw();
}

async function showTopic(own, topic) {
  const partitions = await topic.partitions(own.signal);
  fillPartitions(partitions, own.query.partition);
  showDetails(topic, own.query.record);
  await own.run(topic);
}

function draw() {
  drawListing(listing);
  markRow(addressQuery().record);
  // A follower finds the partitions that a topic gains. The first option is "All".
  const { options, value } = byId("partition");
  const partitions = listing.ranges.map((it) => it.partition);
  if (options.length <= partitions.length) fillPartitions(partitions, value);
}

// Shows the query in the form, and chooses a topic if the query has none.
async function fillForm(query, signal) {
  for (const name of FORM_FIELDS) byId(name).value = query[name];
  showStartField();
  const topics = await topicNames(signal);
  hideLogin();
  query.topic ||= await firstReadable(topics, signal);
  fillSelect(byId("topic"), topics, query.topic, "No topics");
  if (!query.topic) return;
  amendAddress({ topic: query.topic });
  document.title = `${query.topic} · uringlog records`;
}

function fillPartitions(partitions, chosen) {
  fillSelect(byId("partition"), ["", ...partitions.map(String)], chosen, "All");
}

function fillSelect(select, values, chosen, emptyLabel) {
  const options = new DocumentFragment();
  for (const value of new Set([...values, chosen])) options.append(new Option(value || emptyLabel, value));
  select.replaceChildren(options);
  select.value = chosen;
}

// Shows and returns the input that the chosen starting point needs, if it needs one.
function showStartField() {
  const inputs = [byId("time"), byId("offset")];
  for (const input of inputs) input.disabled = input.parentNode.hidden = byId("from").value !== input.id;
  return inputs.find((it) => !it.disabled);
}

function showError({ status, message, challenges }) {
  const text = status === 403 ? `Access denied: ${message}` : message.replace(/^./, (it) => it.toUpperCase());
  byId("error").replaceChildren(visible(text));
  // The first 401 only tells the page that a login is needed.
  byId("error").hidden = Boolean(challenges) && !session.authorization;
  if (challenges) showLogin(challenges, load);
}

function stopReading() {
  listingRequests.abort();
  amendAddress({ follow: "" });
}

function toggleFollow() {
  if (byId("follow").ariaPressed === "true") stopReading();
  else go({ ...formQuery(), from: "", time: "", offset: "", follow: "true" });
}

async function turnPage(button, edge) {
  const query = { ...listing.query, before: "", after: "", follow: "", record: "", ...edge };
  await go(query, { topic: listing.topic });
  // The button lost the focus while it was disabled.
  if (document.activeElement === document.body) button.focus();
}

function openRecord(record) {
  amendAddress({ record });
  markRow(record);
  showDetails(listing.topic, record);
}

function closeRecord() {
  byId("rows").querySelector("[aria-current=true]")?.focus();
  openRecord("");
}

function handleKey(event) {
  const { key, target } = event;
  if (event.ctrlKey || event.metaKey || event.altKey || target.matches("input")) return;
  const row = target.closest("#rows tr");
  const isOpen = !byId("details").hidden;
  if (key === "/") {
    byId("text").focus();
  } else if (key === "Escape") {
    if (isOpen) closeRecord();
    else stopReading();
  } else if (row && (key === "Enter" || key === " ")) {
    openRecord(row.dataset.record);
  } else if ((key === "ArrowDown" || key === "ArrowUp") && !target.closest("select, #details")) {
    const neighbour = key === "ArrowDown" ? row?.nextSibling : row?.previousSibling;
    const next = row ? neighbour : byId("rows").querySelector("[tabindex='0']");
    next?.focus();
    if (next && isOpen) openRecord(next.dataset.record);
  } else {
    return;
  }
  event.preventDefault();
}

byId("query").onsubmit = (event) => {
  event.preventDefault();
  const query = formQuery();
  go({ ...query, follow: query.from ? "" : addressQuery().follow });
};
byId("topic").onchange = () => go({ topic: byId("topic").value });
byId("partition").onchange = () => byId("query").requestSubmit();
byId("from").onchange = () => {
  const input = showStartField();
  if (!input || input.value) byId("query").requestSubmit();
};
byId("follow").onclick = toggleFollow;
byId("stop").onclick = stopReading;
byId("older").onclick = ({ target }) => turnPage(target, { before: listing.edge("low") });
byId("newer").onclick = ({ target }) => turnPage(target, { after: listing.edge("high") });
byId("close").onclick = closeRecord;
byId("rows").onclick = ({ target }) => {
  const row = target.closest("tr");
  if (row) openRecord(row.dataset.record);
};
addEventListener("keydown", handleKey);
addEventListener("hashchange", () => load());
load();
