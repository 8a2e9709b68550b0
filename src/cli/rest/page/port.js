// Calls the REST port. All paths are relative, so the page also works behind a path prefix.
"use strict";

// The limit applies to a record as a line of JSON.
const RECORD_CHARACTERS_MAX = 64 << 20;
// A browser opens six connections to a host. The other two stay free for details and other tabs.
const PARALLEL_CALLS_MAX = 4;

// The value of the Authorization header is kept in memory only, so a reload logs the user out.
const session = { authorization: null };

class PortError extends Error {
  // The status is 0 if the connection failed. The code is the port's `error_code`. The challenges
  // are the login schemes of a 401.
  constructor(status, message, code = null, challenges = null) {
    super(message);
    Object.assign(this, { status, code, challenges, isTransient: status === 0 || status >= 500 });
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
  const challenges = response.headers.get("Uringlog-Authenticate");
  throw new PortError(response.status, message, body?.error_code, challenges);
}

// Yields the lines of a response as they arrive, as {lines, length}. The length is in characters.
async function* arrivals(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = "";
  try {
    for (;;) {
      const { done, value } = await reader.read().catch(throwDisconnected);
      if (done && unfinished) throwDisconnected();
      if (done) return;
      const lines = value.split("\n");
      lines[0] = unfinished + lines[0];
      unfinished = lines.pop();
      if (unfinished.length > RECORD_CHARACTERS_MAX) {
        throw new Error("A record exceeds this page's limit of 64 MiB. Use a Kafka client.");
      }
      yield { lines, length: value.length };
    }
  } finally {
    // A stream that has failed rejects the cancellation with the error that was already thrown.
    reader.cancel().catch(() => {});
  }
}

// Passes each record of a response to `accept` as it arrives. Returns the response's length.
async function eachRecord(response, accept) {
  let total = 0;
  for await (const { lines, length } of arrivals(response)) {
    total += length;
    for (const line of lines) accept(parseRecord(line));
  }
  return total;
}

// A stream that fails ends with an error, whose code begins with the HTTP status.
function parseRecord(line) {
  const parsed = JSON.parse(line);
  if (!parsed.error_code) return parsed;
  const status = Number(String(parsed.error_code).slice(0, 3));
  throw new PortError(status, parsed.message, parsed.error_code);
}

async function inParallel(items, action) {
  const queue = items.values();
  const work = async () => {
    for (const item of queue) await action(item);
  };
  await Promise.all(Array.from({ length: PARALLEL_CALLS_MAX }, work));
}
