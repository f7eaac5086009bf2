// Sends the token in the link's fragment to the server, which answers with a session.
const opening = document.getElementById("opening");

function show(id) {
  for (const section of document.querySelectorAll("main > section")) section.hidden = section.id !== id;
  document.querySelector(`#${id} :is(a, button)`)?.focus({ preventScroll: true });
}

async function use() {
  show("waiting");
  const body = new URLSearchParams({ token: location.hash.slice(1) });
  const answer = await (await fetch(location.pathname + location.search, { method: "POST", body })).json();
  // The same browser may load a used link again, as when the application renders its iframe twice.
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
// Another link differs only in its fragment, so it loads no page.
addEventListener("hashchange", () => location.hash === "#main" || location.reload());
if (!("atOnce" in opening.dataset)) show("opening");
else if (document.prerendering) document.addEventListener("prerenderingchange", start);
else start();
