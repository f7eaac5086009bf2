// Shows and reads times in the browser's zone. The server and the URLs know only UTC.

const MINUTE = 60_000;
const DAY = 24 * 60 * MINUTE;
const ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone ?? "your zone";
const ZONE_AT = new Intl.DateTimeFormat(undefined, { timeZoneName: "short" });

const offset = (ms) => -new Date(ms).getTimezoneOffset() * MINUTE;
const utc = (ms) => new Date(ms).toISOString().slice(0, "2026-01-31T08:00:00".length);
const local = (ms) => utc(ms + offset(ms));

// The zone's name at that time tells the two passes of an hour apart when the clocks go back.
function written(ms) {
  const zone = ZONE_AT.formatToParts(ms).find((part) => part.type === "timeZoneName").value;
  return `${local(ms).replace("T", " ")} ${zone}`;
}

// A change of the clocks repeats or skips an hour. A time in that hour has two readings, and the range gets the wider.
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
    // The length says whether a minute or a second is meant.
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
