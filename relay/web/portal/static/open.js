// Exchanges the token in the link's URL fragment for a session cookie.
const opening = document.getElementById("opening");

function show(id) {
  for (const section of document.querySelectorAll("main > section")) section.hidden = section.id !== id;
  document.querySelector(`#${id} :is(a, button)`)?.focus({ preventScroll: true });
}

async function use() {
  show("waiting");
  const body = new URLSearchParams({ token: location.hash.slice(1) });
  const answer = await (await fetch(location.pathname + location.search, { method: "POST", body })).json();
  // A used link still works if this browser already has its session, e.g. when the application renders its iframe
  // twice.
  if (answer.outcome === "opened" || (answer.home && (await fetch(answer.home)).ok)) {
    location.replace(answer.home);
    return;
  }
  const back = document.getElementById("back");
  if (answer.return_url) {
    back.href = answer.return_url;
    back.hidden = false;
  }
  document.getElementById("window").href = location.href;
  show(answer.outcome);
}

const start = () => use().catch(() => show("failed"));

for (const button of document.querySelectorAll("button")) button.addEventListener("click", start);
// Portal links differ only in their fragment, so opening a second link does not reload the page automatically.
addEventListener("hashchange", () => location.hash === "#main" || location.reload());
if (!("atOnce" in opening.dataset)) show("opening");
else if (document.prerendering) document.addEventListener("prerenderingchange", start);
else start();
