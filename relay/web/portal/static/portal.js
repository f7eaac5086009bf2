// Progressive enhancements. Every page also works without this script.
import "./times.js";

// Inside an iframe, the link back to the application is redundant.
if (window.top !== window) document.querySelector(".back")?.remove();

for (const button of document.querySelectorAll("button[data-copy]")) {
  const source = document.getElementById(button.dataset.copy);
  button.hidden = false;
  button.addEventListener("click", async () => {
    const text = button.dataset.original ? JSON.parse(button.dataset.original) : source.textContent;
    try {
      await navigator.clipboard.writeText(text);
      button.textContent = "Copied";
    } catch {
      source.textContent = text; // removes the indentation of a payload
      getSelection().selectAllChildren(source);
      button.textContent = "Selected; copy it now"; // e.g. an iframe without allow="clipboard-write"
    }
  });
}

// A status tab contains the filters of the last search. Apply the fields that were edited since then.
for (const tab of document.querySelectorAll("form.filters + .tabs a")) {
  tab.addEventListener("click", () => {
    const query = new URLSearchParams(new FormData(document.querySelector("form.filters")));
    query.set("status", new URLSearchParams(tab.search).get("status") ?? "");
    tab.search = new URLSearchParams([...query].filter(([, value]) => value));
  });
}

// Save a form's input in the current history entry, because Back loads an uncached page again.
document.querySelector("form[data-keep-input]")?.addEventListener("submit", ({ target }) => {
  history.replaceState(null, "", `?${new URLSearchParams(new FormData(target))}&edit=1`);
});

// Show a flash message only once. Replacing the history entry makes Reload and Back fetch the page without the message.
if (new URLSearchParams(location.search).has("done")) {
  const plain = new URL(location);
  for (const name of ["done", "warnings"]) plain.searchParams.delete(name);
  history.replaceState(null, "", plain);
}

// Reload a page restored from the back/forward cache, because the secret on it may have been rotated since.
addEventListener("pageshow", (event) => {
  if (event.persisted && document.getElementById("secret")) location.reload();
});
