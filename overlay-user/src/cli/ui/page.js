// Fetches the page again and again, and replaces the sections that have changed.

const INTERVAL_MS = 500;
const form = document.forms[0];
const offline = /** @type {HTMLElement} */ (document.getElementById("offline"));

/** @returns {string} The form as a query string. */
function query() {
  const parameters = new URLSearchParams();
  new FormData(form).forEach((value, name) => parameters.set(name, String(value)));
  return `?${parameters}`;
}

async function refresh() {
  const asked = query();
  const response = await fetch(asked);
  if (!response.ok) throw new Error(response.statusText);
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (asked !== query()) return;
  const selection = getSelection();
  page.querySelectorAll("section").forEach((section) => {
    const old = document.getElementById(section.id);
    // Text that is being copied stays.
    const isSelected = selection?.isCollapsed === false && old?.contains(selection.anchorNode);
    if (old && !isSelected && !old.isEqualNode(section)) old.replaceWith(section);
  });
}

async function update() {
  offline.hidden = await refresh().then(() => true, () => false);
}

async function poll() {
  if (!document.hidden) await update();
  setTimeout(poll, INTERVAL_MS);
}

form.addEventListener("submit", (event) => event.preventDefault());
form.addEventListener("input", () => {
  history.replaceState(null, "", query());
  update();
});
poll();
