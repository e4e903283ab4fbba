// Keeps the view and the selection in the page's address, as `#from=1.5&to=2.25&event=17` with times in
// seconds, and opens the page there.

// Browsers limit how often a page may change its address.
const ADDRESS_DELAY_MS = 100;

function saveAddress() {
  const [from, to] = view.map((position) => +(scale.time(position) / 1e6).toFixed(12));
  const fields = new URLSearchParams({ from, to });
  if (selected >= 0) fields.set("event", selected);
  history.replaceState(null, "", `#${fields}`);
}

// Shows what the address names. A missing or malformed part gets its default.
function followAddress() {
  const fields = new URLSearchParams(location.hash.slice(1));
  const [from, to, index] = ["from", "to", "event"].map((name) => Number.parseFloat(fields.get(name)));
  const range = [from, to].map((seconds) => scale.position(seconds * 1e6));
  const hasRange = range.every(Number.isFinite) && from < to;
  setSelection(index in run.entries ? index : -1);
  fit(withMargin(run.window));
  if (hasRange) {
    // `show` limits the range to the run.
    show(...range);
    fit(view);
  }
  if (hasRange || selected >= 0) revealDiagram();
}

followAddress();
let addressTimer;
canvas.addEventListener("drawn", () => {
  clearTimeout(addressTimer);
  addressTimer = setTimeout(saveAddress, ADDRESS_DELAY_MS);
});
addEventListener("hashchange", followAddress);
document.documentElement.dataset.ready = "yes";
