// Calls the REST port. All paths are relative, so the page also works behind a path prefix.
"use strict";

// The limit applies to a record as a line of JSON.
const RECORD_CHARACTERS_MAX = 64 << 20;
// A browser opens six connections to a host. The other two stay free for details and other tabs.
const PARALLEL_CALLS_MAX = 4;

// The value of the Authorization header is kept in memory only, so a reload logs the user out.
const session = { authorization: null };

class PortError extends Error {
  // The status is 0 if the connection failed. The challenges are the login schemes of a 401.
  constructor(status, message, challenges = null) {
    super(message);
    Object.assign(this, { status, challenges, isTransient: status === 0 || status >= 500 });
  }
}

function throwDisconnected() {
  throw new PortError(0, "The connection to the server failed.");
}

async function call(path, signal) {
  const headers = { "X-Requested-With": "uringlog-page" };
  if (session.authorization) headers.Authorization = session.authorization;
  // The base leaves out a user and password in the page's address, which fetch would reject.
  const url = new URL(path, location.origin + location.pathname);
  const response = await fetch(url, { headers, signal, cache: "no-store" }).catch(throwDisconnected);
  if (response.ok) return response;
  const body = await response.json().catch(() => null);
  const message = body?.message ?? `The server responded with status ${response.status}.`;
  throw new PortError(response.status, message, response.headers.get("Uringlog-Authenticate"));
}

async function getJson(path, signal) {
  return (await call(path, signal)).json();
}

function topicPath(topic) {
  if (/^\.\.?$/.test(topic)) throw new Error(`"${topic}" is not a valid topic name.`);
  return `topics/${encodeURIComponent(topic)}`;
}

function requestRecords(topic, parameters, signal) {
  return call(`${topicPath(topic)}/records?${new URLSearchParams(parameters)}`, signal);
}

// Passes each record of a response to `accept` as it arrives. Returns the response's length.
async function eachRecord(response, accept) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = "";
  let length = 0;
  for (;;) {
    const { done, value } = await reader.read().catch(throwDisconnected);
    if (done) return unfinished ? throwDisconnected() : length;
    length += value.length;
    const lines = value.split("\n");
    lines[0] = unfinished + lines[0];
    unfinished = lines.pop();
    if (unfinished.length > RECORD_CHARACTERS_MAX) {
      await reader.cancel();
      throw new Error("A record exceeds this page's limit of 64 MiB. Use uringlog consume.");
    }
    for (const line of lines) accept(parseRecord(line));
  }
}

// A stream that fails ends with an error, whose code begins with the HTTP status.
function parseRecord(line) {
  const parsed = JSON.parse(line);
  if (!parsed.error_code) return parsed;
  throw new PortError(Number(String(parsed.error_code).slice(0, 3)), parsed.message);
}

async function firstRecord(topic, parameters, signal) {
  let first = null;
  const response = await requestRecords(topic, { ...parameters, limit: 1 }, signal);
  await eachRecord(response, (record) => { first = record; });
  return first;
}

async function inParallel(items, action) {
  const queue = items.values();
  const work = async () => {
    for (const item of queue) await action(item);
  };
  await Promise.all(Array.from({ length: PARALLEL_CALLS_MAX }, work));
}
