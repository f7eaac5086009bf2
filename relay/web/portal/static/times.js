// Displays times and interprets time inputs in the browser's time zone. The server and URLs use only UTC.

const MINUTE = 60_000;
const DAY = 24 * 60 * MINUTE;
const ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone ?? "your zone";
const ZONE_AT = new Intl.DateTimeFormat(undefined, { timeZoneName: "short" });

const offset = (ms) => -new Date(ms).getTimezoneOffset() * MINUTE;
const utc = (ms) => new Date(ms).toISOString().slice(0, "2026-01-31T08:00:00".length);
const local = (ms) => utc(ms + offset(ms));

// Formats a local time. The zone abbreviation disambiguates the repeated hour when daylight saving time ends.
function written(ms) {
  const zone = ZONE_AT.formatToParts(ms).find((part) => part.type === "timeZoneName").value;
  return `${local(ms).replace("T", " ")} ${zone}`;
}

// Converts a local wall-clock time to UTC. If a daylight saving change repeats or skips that time, there are two
// candidates, and the one that makes the search range wider is chosen.
function instant(onTheClock, isEnd) {
  const readings = [-DAY, DAY].map((distance) => onTheClock - offset(onTheClock + distance));
  const exact = readings.filter((ms) => ms + offset(ms) === onTheClock);
  return (isEnd ? Math.max : Math.min)(...(exact.length ? exact : readings));
}

function localize(input) {
  const given = input.value;
  const ms = Date.parse(`${given}Z`);
  if (!Number.isNaN(ms)) input.value = local(ms).slice(0, given.length);
  const shown = input.value;
  for (const label of input.labels) label.textContent = label.textContent.replace("(UTC)", `(${ZONE})`);
  input.form.addEventListener("formdata", ({ formData }) => {
    const typed = Date.parse(`${input.value}Z`);
    if (input.value === shown) formData.set(input.name, given);
    // Keep the input's precision (minutes or seconds), from which the server derives the end of the range.
    else if (!Number.isNaN(typed)) formData.set(input.name, utc(instant(typed, input.name === "until")).slice(0, input.value.length));
  });
}

for (const time of document.querySelectorAll("time[datetime]")) {
  const ms = Date.parse(time.dateTime);
  const isUsual = new Date(ms).getUTCFullYear() > 1 && new Date(ms).getUTCFullYear() < 9999;
  if (isUsual) time[time.title ? "title" : "textContent"] = written(ms);
}
document.querySelectorAll("input[type=datetime-local]").forEach(localize);
document.getElementById("zone")?.replaceChildren(ZONE);
