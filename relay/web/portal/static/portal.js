// Conveniences. Every page works without them.
import "./times.js";

// The application is already around a frame.
if (window.top !== window) document.querySelector(".back")?.remove();

for (const button of document.querySelectorAll("button[data-copy]")) {
  const source = document.getElementById(button.dataset.copy);
  button.hidden = false;
  button.addEventListener("click", async () => {
    getSelection().selectAllChildren(source);
    try {
      await navigator.clipboard.writeText(source.textContent);
      button.textContent = "Copied";
    } catch {
      button.textContent = "Selected; copy it now"; // in a frame without allow="clipboard-write"
    }
  });
}

// A double click would send a form twice, and show only what the second request did.
addEventListener("click", (event) => {
  if (event.detail > 1 && event.target.closest("form[method=post] button")) event.preventDefault();
});

// An outcome is reported once. After this, Reload and Back ask for the plain page, and send no form again.
if (document.querySelector("[role=status]") || new URLSearchParams(location.search).has("done")) {
  const plain = new URL(location);
  for (const name of ["done", "warnings"]) plain.searchParams.delete(name);
  history.replaceState(null, "", plain);
}

// The back/forward cache would show a secret that has been rotated since.
addEventListener("pageshow", (event) => {
  if (event.persisted && document.getElementById("secret")) location.reload();
});
