// Turns the bytes of records into text and DOM nodes. No string is ever parsed as markup.
// A "field" is a key, a value or a part of a header as the port sends it: null, a string, or
// {base64} for bytes that are not UTF-8.
"use strict";

const PREVIEW_CHARACTERS_MAX = 200;
const PREVIEW_BYTES_MAX = 48;
const HEX_LINE_BYTES = 8;
const JSON_DEPTH_MAX = 40;
// These characters are invisible, or reorder the text around them.
const CONTROL = String.raw`[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]`;
const NON_ASCII = String.raw`[^\p{ASCII}\p{Cc}\p{Cf}\p{Z}]`;
// In these places, such a character is a part of the spelling.
const SPELLING = [
  // Joiners shape emoji and the words of scripts such as Persian. Within ASCII they only hide.
  String.raw`(?<=${NON_ASCII})[\u200c\u200d]|[\u200c\u200d](?=${NON_ASCII})`,
  // Tags after a black flag select the flag of a region, such as Scotland.
  String.raw`(?<=\u{1f3f4}[\u{e0020}-\u{e007e}]{0,7})[\u{e0020}-\u{e007f}]`,
  // Arabic and Syriac have signs that span the next characters, and Mongolian separates vowels.
  String.raw`[\u0600-\u0605\u06dd\u070f\u0890\u0891\u08e2\u180e]`,
].join("|");
const CONTROLS = new RegExp(`((?:(?=${CONTROL})(?!${SPELLING}).)+)`, "gsu");
const CONTROLS_BUT_LAYOUT = new RegExp(`((?:(?=${CONTROL})(?![\n\t]|${SPELLING}).)+)`, "gsu");
const CONTROL_NAMES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

const byId = (id) => document.getElementById(id);
const hex = (number, digits = 2) => number.toString(16).padStart(digits, "0");
const counted = (count, noun) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;

function element(tag, className, ...children) {
  const node = Object.assign(document.createElement(tag), { className });
  node.append(...children);
  return node;
}

function escapeControls(controls) {
  const escape = (it) => CONTROL_NAMES[it] ?? `\\u{${hex(it.codePointAt(0))}}`;
  return Array.from(controls, escape).join("");
}

// Returns the text as a node in which control characters appear as marked escapes.
function visible(text, controls = CONTROLS) {
  const node = element("span", "");
  text.split(controls).forEach((part, index) => {
    node.append(index % 2 ? element("span", "control", escapeControls(part)) : part);
  });
  return node;
}

// Binary formats such as Avro or an integer can be valid UTF-8 by chance.
function isBinary(field) {
  return Boolean(field.base64) || /[\0-\x06]/.test(field);
}

function bytesOf(field) {
  if (typeof field === "string") return new TextEncoder().encode(field);
  const characters = atob(field.base64);
  return new Uint8Array(characters.length).map((_, index) => characters.charCodeAt(index));
}

function textOf(field) {
  return field?.base64 ? new TextDecoder().decode(bytesOf(field)) : field ?? "";
}

// Returns the start of a field as {text, isCut}, with a remark if the field is not ordinary text.
function preview(field, nullRemark = "null") {
  if (field === null) return { remark: nullRemark, text: "" };
  if (field === "") return { remark: "empty", text: "" };
  if (field.base64) {
    const base64 = field.base64.slice(0, PREVIEW_BYTES_MAX / 3 * 4);
    const text = Array.from(bytesOf({ base64 }), (it) => hex(it)).join(" ");
    return { remark: "binary ", text, isCut: base64 !== field.base64 };
  }
  if (field.length <= PREVIEW_CHARACTERS_MAX) return { text: field };
  // The cut must not leave half of a surrogate pair.
  const start = field.slice(0, PREVIEW_CHARACTERS_MAX).replace(/\p{Surrogate}$/u, "");
  // A mere slice would keep the whole string in memory.
  return { text: [...start].join(""), isCut: true };
}

function previewNodes({ remark, text, isCut }) {
  return [remark ? element("span", "remark", remark) : "", visible(text), isCut ? "…" : ""];
}

function formatTime(timestamp) {
  if (timestamp === -1) return "no timestamp";
  const date = new Date(timestamp);
  return isNaN(date) ? `${timestamp} ms` : date.toISOString().replace("T", " ").replace("Z", "");
}

function hexDump(bytes) {
  const printable = (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".");
  const lines = [];
  for (let at = 0; at < bytes.length; at += HEX_LINE_BYTES) {
    const line = [...bytes.subarray(at, at + HEX_LINE_BYTES)];
    const digits = line.map((it) => hex(it)).join(" ").padEnd(3 * HEX_LINE_BYTES);
    lines.push(`${hex(at, 4)}  ${digits} ${line.map(printable).join("")}`);
  }
  return lines.join("\n");
}

// Returns indented JSON, or null if the text is not JSON or is nested too deeply. The tokens are
// copied, because JSON.stringify would round large numbers and drop repeated names.
function indentJson(text) {
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  let result = "";
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(depth)}`;
  for (const [token] of text.matchAll(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[\w.+-]+|\S/g)) {
    if (token === "{" || token === "[") {
      if (++depth > JSON_DEPTH_MAX) return null;
      result += token + newLine();
    } else if (token === "}" || token === "]") {
      depth--;
      result += newLine() + token;
    } else if (token === ",") {
      result += token + newLine();
    } else {
      result += token === ":" ? ": " : token;
    }
  }
  return result;
}
