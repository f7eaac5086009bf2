// Conveniences. Every page works without them.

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
