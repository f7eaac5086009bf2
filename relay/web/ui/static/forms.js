// Keeps Reload, Back and double clicks from submitting a form again. Without this script, the server rejects the repeat
// after a reload; see submission.py.

const main = document.getElementById("main");

if (main.dataset.resultUrl) {
  // A form without an action would otherwise be submitted to the new URL.
  for (const form of main.querySelectorAll("form:not([action])")) form.setAttribute("action", location.pathname + location.search);
  // This turns the history entry into a GET request.
  history.replaceState({ title: document.title, result: main.innerHTML }, "", main.dataset.resultUrl);
} else if (history.state?.result && document.getElementById("no-result")) {
  document.title = history.state.title;
  main.innerHTML = history.state.result;
}

// If Back loads a page again, its forms get new ids. Restore the old ones, so that the server recognizes a repeat.
const idFields = () => [...main.querySelectorAll("input[name=form_id]")];
if (performance.getEntriesByType("navigation")[0]?.type === "back_forward") {
  for (const [index, field] of idFields().entries()) field.value = history.state?.formIds?.[index] ?? field.value;
}

// The server recognizes a repeat only after the browser has received the first response. Until then, ignore it here.
let pendingForm = null;
const endPending = () => (pendingForm = null);
addEventListener("pageshow", (event) => event.persisted && endPending());
window.navigation?.addEventListener("navigateerror", endPending); // e.g. the user pressed Stop

addEventListener("submit", (event) => {
  if (!event.target.matches("[method=post]")) return;
  if (event.target === pendingForm) return event.preventDefault();
  if (window.navigation) pendingForm = event.target; // otherwise, Stop would leave the form unusable
  history.replaceState({ ...history.state, formIds: idFields().map((field) => field.value) }, "");
});

addEventListener("click", (event) => {
  if (event.detail > 1 && event.target.closest("form[method=post] button")) event.preventDefault();
});
