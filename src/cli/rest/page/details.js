// Fetches one record and shows its timestamp, key, value and headers.
"use strict";

const FIELD_BYTES_MAX = 64 << 10;
const HEADER_CHARACTERS_MAX = 4 << 10;
const FIRST_HEADERS = 100;

let detailsRequest = new AbortController();

// Shows the record with the id PARTITION-OFFSET. An empty id closes the panel.
async function showDetails(topic, id) {
  detailsRequest.abort();
  detailsRequest = new AbortController();
  const { signal } = detailsRequest;
  const [, partition, offset] = id.match(/^(\d+)-(\d+)$/) ?? [];
  byId("details").hidden = !offset;
  byId("format").onchange = null;
  byId("fields").replaceChildren(element("p", "note", "Reading…"));
  if (!offset) return;
  byId("details-title").textContent = `Partition ${partition}, offset ${offset}`;
  try {
    const record = await topic.firstRecord({ partition, from: offset }, signal);
    signal.throwIfAborted();
    if (record?.offset !== Number(offset)) {
      throw new Error("This offset has no record. Compaction may have removed the record.");
    }
    byId("format").onchange = () => drawRecord(record);
    drawRecord(record);
  } catch (error) {
    if (!signal.aborted) byId("fields").replaceChildren(element("p", "bad", visible(error.message)));
  }
}

// The value comes last, because it may fill many screens.
function drawRecord({ topic, partition, offset, timestamp, key, value, headers }) {
  const name = `${topic}-${partition}-${offset}`;
  const downloads = element("p", "");
  if (value) {
    const download = downloadButton("Download the value", value, name);
    downloads.append(Object.assign(download, { id: "download" }));
  }
  if (key) downloads.append(downloadButton("Download the key", key, `${name}-key`));
  byId("fields").replaceChildren(
    element("p", "note", `${formatTime(timestamp)} UTC (${timestamp})`),
    downloads,
    fieldNode("Key", key, "null"),
    headersNode(headers, name),
    fieldNode("Value", value, "null (tombstone)"));
}

function button(label, onclick) {
  return Object.assign(element("button", "", label), { onclick });
}

function titled(title, note, ...content) {
  const heading = element("h3", "", title, element("span", "note", note));
  return element("div", `record-${title.toLowerCase()}`, heading, ...content);
}

function fieldNode(title, field, nullRemark) {
  if (!field) return titled(title, preview(field, nullRemark).remark);
  const bytes = bytesOf(field);
  const shown = bytes.subarray(0, FIELD_BYTES_MAX);
  const isCut = shown.length < bytes.length;
  const size = counted(bytes.length, "byte")
    + (isCut ? `, of which the first ${shown.length.toLocaleString("en")} are shown` : "");
  const format = byId("format").value;
  if (format === "hex" || (format === "auto" && isBinary(field))) {
    return titled(title, size, element("pre", "hex", hexDump(shown)));
  }
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(shown, { stream: isCut });
  const json = format === "auto" && !isCut ? indentJson(text) : null;
  const content = element("pre", "", visible(json ?? text, CONTROLS_BUT_LAYOUT));
  return titled(title, json ? `JSON, ${size}` : size, content);
}

function headersNode(headers, recordName) {
  if (headers.length === 0) return titled("Headers", "none");
  const list = element("div", "headers");
  let shown = 0;
  const showMore = () => {
    for (const header of headers.slice(shown, Math.max(FIRST_HEADERS, 2 * shown))) {
      list.append(headerNode(header, `${recordName}-header-${++shown}`));
    }
    more.textContent = `Show more than the first ${shown.toLocaleString("en")}`;
    more.hidden = shown === headers.length;
  };
  const more = button("", showMore);
  showMore();
  return titled("Headers", headers.length.toLocaleString("en"), list, more);
}

function headerNode({ name, value }, fileName) {
  const namePreview = preview(name);
  const isShownWhole = typeof value === "string" && value && value.length <= HEADER_CHARACTERS_MAX;
  const valuePreview = isShownWhole ? { text: value } : preview(value);
  const label = element("b", "", ...previewNodes(namePreview));
  const line = element("pre", "", label, ": ", ...previewNodes(valuePreview));
  const node = element("div", "", line);
  if (namePreview.isCut) node.append(cutPartNode("Name", name, `${fileName}-name`));
  if (valuePreview.isCut) node.append(cutPartNode("Content", value, fileName));
  return node;
}

// Offers the rest of a header's name or value. The rest is drawn only when the user asks for it.
function cutPartNode(title, field, fileName) {
  const summary = element("summary", "", `Show the ${title.toLowerCase()}`);
  const node = element("details", "", summary);
  node.ontoggle = () => {
    if (node.open && node.lastChild === summary) node.append(fieldNode(title, field));
  };
  return element("div", "cut", node, downloadButton("Download", field, fileName));
}

function downloadButton(label, field, fileName) {
  return button(label, () => {
    const file = new Blob([bytesOf(field)], { type: "application/octet-stream" });
    const href = URL.createObjectURL(file);
    Object.assign(element("a", ""), { href, download: `${fileName}.bin` }).click();
    setTimeout(() => URL.revokeObjectURL(href));
  });
}
