// Auto-refreshes live pages and the attempt list while the page is visible and the refresh checkbox is selected,
// continues long job searches, and keeps links in sync with edited filters. The dashboard works without JavaScript.
"use strict";

const box = document.getElementById("refresh");
const live = document.getElementById("live");
const attempts = document.getElementById("attempts");
// Match on the tag too, because the endpoint and database lists have an input with the same id.
const search = document.querySelector("p#search");
const KEY = "relay-refresh";
const MOST_ATTEMPTS = 100;
const MOST_MATCHES = 50;
let updatedAt = new Date().toLocaleTimeString();

// Returns a function that finds the element's counterpart after a refresh. Numbers are ignored, because they change.
function remember(element) {
  const key = (each) =>
    each.getAttribute("href") ?? (each.querySelector("summary") ?? each).textContent.replace(/[\d\s,.]/g, "");
  const similar = () => [...live.querySelectorAll(element.tagName)].filter((each) => key(each) === key(element));
  const index = similar().indexOf(element);
  return () => similar()[index];
}

function replaceLive(page) {
  const before = document.getElementById("attention")?.textContent;
  const opened = [...live.querySelectorAll("details[open]")].map(remember);
  const focused = live.contains(document.activeElement) ? remember(document.activeElement) : null;
  // Keep the existing forms, with their input and its selection, in place of their fresh copies.
  for (const [index, form] of [...live.querySelectorAll("form")].entries()) {
    page.querySelectorAll("#live form")[index]?.replaceWith(form);
  }
  live.replaceChildren(...page.getElementById("live").childNodes);
  for (const find of opened) find()?.setAttribute("open", "");
  if (focused) (focused() ?? document.getElementById("main")).focus({ preventScroll: true });
  const after = document.getElementById("attention")?.textContent;
  if (before !== after) document.getElementById("told").textContent = after;
}

function addAttempts(page) {
  const added = [...page.querySelectorAll("#attempts tr[id]")].filter((row) => !document.getElementById(row.id));
  if (added.length) attempts.querySelector("tr:not([id])")?.remove();
  attempts.prepend(...added);
  while (attempts.children.length > MOST_ATTEMPTS) attempts.lastElementChild.remove();
}

// While the database is asleep, a refresh returns only a notice. Show the notice, and keep the current content.
function showSleep(page) {
  const notice = page.getElementById("asleep");
  document.getElementById("asleep")?.remove();
  if (notice) (live ?? document.querySelector("form.filters")).before(notice);
  return Boolean(notice);
}

// After a failed refresh, the content is out of date, so it must not keep reporting that all is well.
function showFailure(reason) {
  const notice = document.getElementById("outdated") ?? document.createElement("p");
  const text = `Refresh failed, so the current state is unknown. ${reason} The data below is from ${updatedAt}.`;
  Object.assign(notice, { id: "outdated", className: "notice bad", role: "alert" });
  if (notice.textContent !== text) notice.textContent = text;
  if (!notice.isConnected) (live ?? document.querySelector("form.filters")).before(notice);
  document.getElementById("refreshed").textContent = "refresh failed";
  for (const verdict of live?.querySelectorAll(".good") ?? []) {
    verdict.classList.remove("good");
    if (verdict.matches(".badge")) verdict.textContent = "Unknown";
    else verdict.hidden = true;
  }
}

async function fetchPage() {
  const options = { headers: { "Relay-Refresh": "1" }, redirect: "manual", signal: AbortSignal.timeout(9000) };
  const response = await fetch(location.href, options).catch(() => null);
  if (!response) throw new Error("The relay or its database did not respond.");
  if (response.type === "opaqueredirect") throw new Error("Your session has ended. Reload the page to log in.");
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  // A page that shows a rejected form again has an error status, but its content is current.
  if (response.ok || page.getElementById("live")) return page;
  throw new Error(`${page.querySelector("main h1")?.textContent ?? `Status ${response.status}`}.`);
}

async function refresh(show) {
  if (!box.checked || document.hidden) return;
  const note = document.getElementById("refreshed");
  try {
    const page = await fetchPage();
    const verdict = (root) => root.getElementById("attention")?.textContent;
    const isUnchanged = verdict(page) === verdict(document) && !document.getElementById("outdated");
    if (showSleep(page)) return;
    if (live && isUnchanged && String(getSelection()) && getSelection().containsNode(live, true)) {
      note.textContent = "paused while text is selected";
      return;
    }
    show(page);
    document.getElementById("outdated")?.remove();
    updatedAt = new Date().toLocaleTimeString();
    note.textContent = `updated ${updatedAt}`;
  } catch (error) {
    showFailure(error.message);
  }
}

function refreshEvery(ms, show) {
  setTimeout(async () => {
    await refresh(show);
    refreshEvery(ms, show);
  }, ms);
}

// The total is PostgreSQL's estimate, so `done` can exceed it.
function showProgress(notice, done, seconds) {
  const total = Number(notice.dataset.total);
  const bar = notice.querySelector("progress");
  const number = (value) => value.toLocaleString("en");
  let text = `${number(done)} ${notice.dataset.what}`;
  if (done < total) {
    Object.assign(bar, { max: total, value: done });
    text = `${number(done)} of about ${number(total)} ${notice.dataset.what}`;
    if (seconds) text += `, ${Math.ceil((seconds * (total - done)) / done)} s left`;
  } else {
    bar.removeAttribute("value");
  }
  notice.querySelector("span").textContent = text;
}

// Follows "next page" links and appends the matching jobs, until the search ends or the list is full. The columns and
// buttons depend on the rows, so the first page with a match replaces the whole table.
async function continueSearch(notice) {
  const stop = new AbortController();
  const began = Date.now();
  const matches = (page) => [...page.querySelectorAll("#jobs tr[data-job]")];
  const next = (page) => page.querySelector("a[rel=next]")?.getAttribute("href");
  const headings = (page) => page.querySelectorAll("form.jobs thead th").length;
  const status = document.querySelector("p[role=status]");
  notice.querySelector("button").addEventListener("click", () => stop.abort());
  notice.hidden = false;
  let done = Number(notice.dataset.done);
  showProgress(notice, done, 0);
  try {
    while (matches(document).length < MOST_MATCHES) {
      const searching = `${matches(document).length} shown; still searching.`;
      // Update only on a change, or screen readers would announce the same text again.
      if (status.textContent !== searching) status.textContent = searching;
      const response = await fetch(next(document), { redirect: "error", signal: stop.signal });
      if (!response.ok) throw new Error(String(response.status));
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      const found = matches(page);
      if (!matches(document).length) document.querySelector("form.jobs").replaceWith(page.querySelector("form.jobs"));
      else if (found.length && headings(page) !== headings(document)) break;
      else document.getElementById("jobs").append(...found);
      document.querySelector("form.jobs").before(...page.querySelectorAll("[data-unsearched]"));
      document.querySelector("nav.pages").replaceWith(page.querySelector("nav.pages"));
      if (!page.getElementById("search")) break;
      done += Number(page.getElementById("search").dataset.done);
      showProgress(notice, done, (Date.now() - began) / 1000);
    }
    status.textContent = `${matches(document).length} shown; ${next(document) ? "more on the next page" : "search complete"}.`;
  } catch {
    const why = stop.signal.aborted ? "stopped" : "failed";
    status.textContent = `${matches(document).length} shown; search ${why}. Continue on the next page.`;
  }
  notice.remove();
}

// The clipboard is only available over HTTPS and on localhost.
for (const button of navigator.clipboard ? document.querySelectorAll("button[data-copy]") : []) {
  button.hidden = false;
  button.addEventListener("click", async () => {
    const text = JSON.parse(button.dataset.original);
    button.textContent = await navigator.clipboard.writeText(text).then(() => "Copied", () => "Copy failed");
    setTimeout(() => (button.textContent = "Copy"), 2000);
  });
}

// Links such as "Discard all" contain the filters of the last search. Apply the fields that were edited since then. The
// other parameters must stay, because they fix a relative time such as "2h" at the moment when the list was shown.
for (const link of document.querySelectorAll(".list-foot a[href*='all=1'], a[data-filtered], .tabs:has(+ form.filters) a")) {
  const form = document.querySelector("form.filters");
  const searched = link.getAttribute("href");
  const update = () => {
    const url = new URL(searched, location);
    for (const field of form.querySelectorAll("input, select")) {
      // An input drops the line breaks of its initial value, which is not an edit.
      const initial = field.defaultValue?.replace(/[\r\n]/g, "") ?? field.querySelector("[selected]")?.value ?? "";
      if (field.value !== initial) url.searchParams.set(field.name, field.value);
    }
    link.href = url.pathname + url.search;
  };
  form.addEventListener("input", update);
  link.addEventListener("click", update); // after Back, a browser can restore fields without an input event
}

// On a phone, the tab bar can overflow, so scroll the current tab into view.
for (const link of document.querySelectorAll("nav ul a[aria-current]")) {
  const row = link.closest("ul");
  row.scrollLeft = link.offsetLeft - (row.clientWidth - link.offsetWidth) / 2;
}

if (search) continueSearch(search);
if (live) {
  if (!box.defaultChecked) {
    box.checked = localStorage.getItem(KEY) === "yes";
    box.addEventListener("change", () => localStorage.setItem(KEY, box.checked ? "yes" : "no"));
  }
  refreshEvery(10000, replaceLive);
}
if (attempts) refreshEvery(2000, addAttempts);
