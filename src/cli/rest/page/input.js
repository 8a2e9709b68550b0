// Parses the numbers and times that the user enters. Each form that this page or the status page
// prints is accepted, so that it can be pasted.
"use strict";

function wholeNumber(text, name) {
  const digits = withoutSeparators(text.trim());
  if (/^\d+$/.test(digits)) return Number(digits);
  throw new Error(`The ${name} must consist of digits, but is "${text}".`);
}

function withoutSeparators(text) {
  return /^\d{1,3}(,\d{3})+$/.test(text) ? text.replaceAll(",", "") : text;
}

// Returns a time in a form that the port parses. Text that the port would read as an offset is
// rejected.
function timeParameter(text) {
  // The details show a time as "2026-11-30 14:00:00.000 UTC (1796047200000)".
  const time = withoutSeparators(text.trim().replace(/\s*UTC(\s*\(\d+\))?$/i, ""));
  const age = time.match(/^([\d,]+) (second|minute|hour|day)s?(?: ago)?$/);
  if (age) return withoutSeparators(age[1]) + age[2][0];
  if (/^\d{10}$/.test(time)) return `@${time}000`;
  if (/^\d{13}$/.test(time)) return `@${time}`;
  if (/^(\d{4}-\d\d-\d\d|@\d|\d+[a-z])/.test(time)) return time;
  throw invalidTime(text);
}

function invalidTime(text) {
  return new Error(`"${text}" is not a time. Enter a time such as 2026-11-30 14:00, an age such as `
    + "15m, or a Unix timestamp.");
}
