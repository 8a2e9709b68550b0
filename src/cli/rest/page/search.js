// Decides which records match a query. A search finds a field by what is stored, and also by what
// the page shows for it: hexadecimal bytes, escapes, or a preview that was cut.
"use strict";

// Hexadecimal bytes may follow the table's remark, the address of a dump's first line, or "0x".
const HEX_BYTES = /^(?:binary\s*|0000\s+(?=[\da-f]{2}\b)|0x)?((?:[\da-f]{2}\s*)+)…?$/i;

// Returns a function that reduces a record to a row. Only a matching row has a key and a value.
function rowMaker({ key, text }) {
  const hasKey = keyMatcher(key);
  const contains = textMatcher(text);
  const hasText = (record) => contains(record.value) || contains(record.key)
    || record.headers.some((it) => contains(it.name) || contains(it.value));
  return (record) => {
    const { partition, offset, timestamp } = record;
    const matches = (!key || hasKey(record.key)) && (!text || hasText(record));
    const row = { partition, offset, timestamp, matches };
    if (!matches) return row;
    return { ...row, key: preview(record.key), value: preview(record.value, "null (tombstone)") };
  };
}

// Each test is a form that `wanted` may have. Ordinary text needs only the first, which is fast.
function keyMatcher(wanted) {
  const pasted = wanted.trim();
  const tests = [(key) => key === wanted];
  const bytes = parseHex(pasted);
  if (bytes) {
    // A search for the key "41" must not find the key "A".
    const isSurelyHex = /\s/.test(pasted);
    tests.push((key) => (isSurelyHex || isBinary(key)) && byteString(key) === bytes);
  }
  if (/^0000\s/.test(pasted)) {
    // An input drops the line breaks of pasted text.
    const squeezed = (text) => text.replace(/\s/g, "");
    tests.push((key) => squeezed(hexDump(bytesOf(key))) === squeezed(pasted));
  }
  if (/[\\\ufffd]/.test(pasted)) {
    tests.push((key) => escaped(textOf(key)).trim() === pasted);
  }
  if (pasted.endsWith("…")) {
    const start = pasted.replace(/^binary /, "").slice(0, -1);
    tests.push((key) => {
      const { text, isCut } = preview(key);
      return isCut && escaped(text).trimStart() === start;
    });
  }
  return (key) => key !== null && tests.some((test) => test(key));
}

function textMatcher(wanted) {
  const folded = foldCase(wanted);
  const includes = (text) => foldCase(text).includes(folded);
  const mayHaveEscapes = wanted.includes("\\");
  // Nearly every binary value has a given byte, so a short word such as "12" counts only as text.
  const bytes = wanted.trim().length > 2 && parseHex(wanted.trim());
  return (field) => {
    if (field === null) return false;
    const stored = textOf(field);
    return includes(stored)
      || (stored.includes("\\") && includes(unescapeJson(stored)))
      || (mayHaveEscapes && includes(escaped(stored)))
      || (Boolean(bytes) && isBinary(field) && byteString(field).includes(bytes));
  };
}

// Lower case alone would not do: a "Σ" becomes "ς" at the end of a word, and "σ" elsewhere. The
// Turkish "İ" leaves its dot behind as a separate character.
function foldCase(text) {
  return text.toLowerCase().toUpperCase().replaceAll("I\u0307", "I");
}

// Many JSON libraries write "ü" as \u00fc, and a search for "ü" should find those records too.
function unescapeJson(text) {
  return text.replace(/\\(u[\da-fA-F]{4}|["\\/])/g, (escape) => JSON.parse(`"${escape}"`));
}

// Returns the text as the table shows it.
function escaped(text) {
  return text.replace(CONTROLS, escapeControls);
}

// Returns a string with one character for each byte, or null if the text is not hexadecimal.
function parseHex(text) {
  const pairs = text.match(HEX_BYTES)?.[1].match(/\S\S/g);
  return pairs?.map((pair) => String.fromCharCode(parseInt(pair, 16))).join("") ?? null;
}

// Returns a string with one character for each byte of the field.
function byteString(field) {
  if (field.base64) return atob(field.base64);
  return Array.from(bytesOf(field), (byte) => String.fromCharCode(byte)).join("");
}
