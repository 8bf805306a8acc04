// Refreshes the page in place and highlights calls on the map. Without this script, the browser reloads the page.
"use strict";
const stale = document.getElementById("stale");
const search = document.querySelector("input[type=search]");
const isLive = document.body.hasAttribute("data-live");
let latestRequest = 0, shownRequest = 0, latestInput = "hover";

// Changes only what differs, so that scroll positions, open details, tooltips and a click in progress survive.
function patchChildren(old, next) {
  const children = [...next.childNodes];
  while (old.childNodes.length > children.length) old.lastChild.remove();
  children.forEach((child, i) => {
    const node = old.childNodes[i];
    if (!node) old.append(child);
    else if (node.nodeName !== child.nodeName) node.replaceWith(child);
    else if (node.nodeType !== Node.ELEMENT_NODE) { if (node.data !== child.data) node.data = child.data; }
    else if (!node.isEqualNode(child)) {
      for (const name of node.getAttributeNames()) if (!child.hasAttribute(name) && name !== "open") node.removeAttribute(name);
      for (const { name, value } of child.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
      patchChildren(node, child);
    }
  });
}

// Returns a function that moves the focus back to the same link, even if its row has moved.
function rememberFocus() {
  const identify = e => [e.closest("section")?.id, e.dataset.key ?? e.getAttribute("href")].join(" ");
  const key = identify(document.activeElement);
  const listMatches = () => [...document.querySelectorAll("#live :is(a, [tabindex])")].filter(e => identify(e) === key);
  const index = listMatches().indexOf(document.activeElement);
  return () => {
    if (index < 0) return;
    const matches = listMatches();
    (matches[index] ?? matches.at(-1) ?? document.getElementById("live")).focus({ preventScroll: true });
  };
}

async function update() {
  const request = ++latestRequest;
  try {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(30000) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (request < shownRequest) return; // responses can arrive out of order
    shownRequest = request;
    if (!page.getElementById("live")) throw new Error("not a console page");
    const restoreFocus = rememberFocus();
    for (const id of ["health", "live"]) patchChildren(document.getElementById(id), page.getElementById(id));
    document.title = page.title;
    restoreFocus();
    highlightCalls();
    stale.hidden = true;
  } catch {
    stale.textContent = "The console is not responding. This page shows the last known state.";
    stale.hidden = false;
  }
}

// Highlights the chosen edge, or the edges of the chosen card and of the backends under it, and fades what they do not connect.
function highlightCalls() {
  const find = state => document.querySelector(`.map :is(.card, .edge):${state}`);
  const chosen = find(latestInput) ?? find("focus") ?? find("hover");
  const cards = [...document.querySelectorAll(".map .card")], id = chosen?.dataset.card;
  const own = cards.filter(card => card.dataset.card === id || card.dataset.top === id).map(card => card.dataset.card);
  const shown = new Set(own);
  for (const edge of document.querySelectorAll(".map .edge")) {
    const ends = [edge.dataset.from, edge.dataset.to], isLit = edge === chosen || ends.some(end => own.includes(end));
    edge.classList.toggle("lit", isLit);
    edge.classList.toggle("faded", !!chosen && !isLit);
    if (isLit) ends.forEach(end => shown.add(end));
  }
  for (const id of [...shown]) shown.add(cards[id].dataset.top); // callers reach a backend through its parent
  for (const card of cards) card.classList.toggle("faded", !!chosen && !shown.has(card.dataset.card));
}

// A resting pointer must not hide what the keyboard chooses.
document.addEventListener("keydown", () => { latestInput = "focus"; });
document.addEventListener("mousemove", () => { if (latestInput !== "hover") { latestInput = "hover"; highlightCalls(); } });
for (const type of ["mouseover", "mouseout", "focusin", "focusout"]) document.addEventListener(type, highlightCalls);

if (isLive) {
  setInterval(update, 5000); // also in a background tab, whose title counts the problems
  document.addEventListener("visibilitychange", () => { if (!document.hidden) update(); });
}

document.addEventListener("keydown", event => {
  if (event.key !== "/" || event.target.matches("input, textarea") || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  search.focus();
});

if (location.pathname === "/") {
  search.addEventListener("input", () => {
    const url = new URL(location), isRefined = !!url.searchParams.get("q");
    url.searchParams.set("q", search.value);
    if (!search.value) url.searchParams.delete("q");
    url.hash = "";
    // A search adds one entry to the history, however many keys it takes.
    if (isRefined) history.replaceState(null, "", url);
    else history.pushState(null, "", url);
    update();
  });
  search.form.addEventListener("submit", event => event.preventDefault()); // the page already has the results
  const showQuery = () => { search.value = new URL(location).searchParams.get("q") ?? ""; };
  addEventListener("pageshow", showQuery);
  addEventListener("popstate", () => { showQuery(); update(); });
}
