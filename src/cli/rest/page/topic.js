// Makes the requests about one topic, and makes sure that all responses are about the same topic.
// A topic that is deleted and created again keeps its name, but gets another id.
"use strict";

// The server logs each denied read, so the search for a readable topic is limited.
const PROBED_TOPICS_MAX = 50;

// The offsets that the page has seen no longer name the same records.
class LogReplaced extends Error {}

class Topic {
  // The first response sets the id.
  #id = null;

  constructor(name) {
    this.name = name;
  }

  async partitions(signal) {
    const described = await (await this.#call("partitions", signal)).json();
    return described.map((it) => it.partition);
  }

  async offsets(partition, signal) {
    const offsets = await (await this.#call(`partitions/${partition}/offsets`, signal)).json();
    return { start: offsets.beginning_offset, end: offsets.end_offset };
  }

  // Returns the response, whose body has the records.
  async records(parameters, signal) {
    try {
      return await this.#call(`records?${new URLSearchParams(parameters)}`, signal);
    } catch (error) {
      // An offset or a partition may be missing because the topic is a new one. An error carries
      // no id, so another request has to show that.
      if ([400, 404, 410].includes(error.status)) await this.partitions(signal);
      throw error;
    }
  }

  async firstRecord(parameters, signal) {
    let first = null;
    const response = await this.records({ ...parameters, limit: 1 }, signal);
    await eachRecord(response, (record) => { first = record; });
    return first;
  }

  async #call(path, signal) {
    if (/^\.\.?$/.test(this.name)) throw new Error(`"${this.name}" is not a valid topic name.`);
    const response = await call(`topics/${encodeURIComponent(this.name)}/${path}`, signal);
    const id = response.headers.get("Uringlog-Topic-Id");
    this.#id ??= id;
    if (id === null || id === this.#id) return response;
    await response.body.cancel();
    throw new LogReplaced("The topic was deleted and created again.");
  }
}

async function topicNames(signal) {
  return (await (await call("topics", signal)).json()).sort();
}

// Returns the first name whose topic the user may read, or else the first of all. The port also
// lists the topics that the user may only write to or describe.
async function firstReadable(names, signal) {
  for (const name of names.slice(0, PROBED_TOPICS_MAX)) {
    const probe = new Topic(name).records({ partition: 0, from: "latest", limit: 0 }, signal);
    const isDenied = await probe.then(() => false, (error) => error.status === 403);
    signal.throwIfAborted();
    if (!isDenied) return name;
  }
  return names[0] ?? "";
}
