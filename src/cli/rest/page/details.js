// Fetches one record and shows its timestamp, key, value and headers.
"use strict";

const FIELD_BYTES_MAX = 64 << 10;
const HEADER_CHARACTERS_MAX = 4 << 10;
const HEADERS_MAX = 100;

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
    const record = await firstRecord(topic, { partition, from: offset }, signal);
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

function drawRecord(record) {
  const download = element("button", "", "Download the value");
  Object.assign(download, { id: "download", hidden: !record.value, onclick: () => save(record) });
  byId("fields").replaceChildren(
    element("p", "note", `${formatTime(record.timestamp)} UTC (${record.timestamp})`),
    fieldNode("Key", record.key, "null"),
    fieldNode("Value", record.value, "null (tombstone)"),
    headersNode(record.headers),
    download);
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
  // Binary formats such as Avro can be valid UTF-8 by chance.
  const isBinary = field.base64 || shown.some((byte) => byte < 7);
  if (format === "hex" || (format === "auto" && isBinary)) {
    return titled(title, size, element("pre", "hex", hexDump(shown)));
  }
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(shown, { stream: isCut });
  const json = format === "auto" && !isCut ? indentJson(text) : null;
  const content = element("pre", "", visible(json ?? text, CONTROLS_BUT_LAYOUT));
  return titled(title, json ? `JSON, ${size}` : size, content);
}

function headersNode(headers) {
  const line = ({ name, value }) => {
    const isShownWhole = typeof value === "string" && value && value.length <= HEADER_CHARACTERS_MAX;
    const label = element("b", "", ...previewNodes(preview(name)));
    return element("div", "", label, ": ", ...previewNodes(isShownWhole ? { text: value } : preview(value)));
  };
  if (headers.length === 0) return titled("Headers", "none");
  const note = headers.length > HEADERS_MAX ? `the first ${HEADERS_MAX} of ${headers.length}` : "";
  return titled("Headers", note, element("pre", "", ...headers.slice(0, HEADERS_MAX).map(line)));
}

function save({ topic, partition, offset, value }) {
  const href = URL.createObjectURL(new Blob([bytesOf(value)], { type: "application/octet-stream" }));
  Object.assign(element("a", ""), { href, download: `${topic}-${partition}-${offset}.bin` }).click();
  setTimeout(() => URL.revokeObjectURL(href));
}
