// Handles the keyboard and the mouse: changes the view and the selection that `draw.js` paints.

const describe = ({ time, place, text }) => `${(Math.floor(time) / 1e6).toFixed(6)}  ${place}  ${text}`;

function show(from, until) {
  const [first, last] = [Math.min(0, run.window[0]), Math.max(run.end, run.window[1])];
  const length = clamp(until - from, 20, last - first);
  const start = clamp(from, first, last - length);
  view = [start, start + length];
  draw();
}

// Shows a time range, and resizes the lanes for its labels.
function fit(range) {
  view = range;
  layOut();
  draw();
}

function fitAround({ from, until }) {
  const margin = Math.max(until - from, 5000);
  fit([from - margin, until + margin]);
}

const move = (part) => show(view[0] + part * (view[1] - view[0]), view[1] + part * (view[1] - view[0]));
function zoom(factor, at = (view[0] + view[1]) / 2) {
  show(at - (at - view[0]) * factor, at + (view[1] - at) * factor);
}

// Selects an event in the diagram, in the timeline table and in the status line.
function select(index, centre = true) {
  if (index === undefined) return;
  selected = index;
  const entry = run.entries[index];
  $("words").textContent = describe(entry);
  document.querySelectorAll("#timeline tr").forEach((row) => {
    row.classList.toggle("selected", Number(row.dataset.entry) === index);
  });
  const half = (view[1] - view[0]) / 2;
  if (centre) show(entry.time - half, entry.time + half);
  else draw();
}

function search() {
  const text = $("search").value.trim().toLowerCase();
  found = text ? run.entries.flatMap((m, index) => (m.text.toLowerCase().includes(text) ? [index] : [])) : [];
  $("words").textContent = text ? `${found.length} found; press Enter for the next match` : "";
  draw();
}

function next(list, step) {
  if (!list.length) return;
  const at = list.findIndex((index) => index >= selected);
  const here = at < 0 ? list.length : at;
  const skip = step > 0 && list[here] !== selected ? 0 : step;
  select(list[(here + skip + list.length) % list.length]);
}

const timeline = [...document.querySelectorAll("#timeline tr[data-entry]")].map((row) => Number(row.dataset.entry));
const keys = {
  ArrowLeft: () => move(-0.2), ArrowRight: () => move(0.2),
  "+": () => zoom(0.5), "=": () => zoom(0.5), "-": () => zoom(2),
  0: () => fit([0, run.end]), v: () => fit(run.window),
  n: () => next(found, 1), p: () => next(found, -1),
  ArrowDown: () => next(timeline, 1), ArrowUp: () => next(timeline, -1),
  "/": () => $("search").focus(),
};
document.addEventListener("keydown", (event) => {
  const typing = event.target === $("search");
  if (typing && event.key === "Enter") return next(found, event.shiftKey ? -1 : 1);
  if (typing && event.key === "Escape") return $("search").blur();
  const act = keys[event.key];
  if (typing || !act || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  act();
});
document.querySelectorAll("[data-key]").forEach((button) => button.addEventListener("click", () => keys[button.dataset.key]()));
document.querySelectorAll("#timeline tr[data-entry]").forEach((row) => row.addEventListener("click", () => select(Number(row.dataset.entry))));
document.querySelectorAll("[data-mark]").forEach((button) => button.addEventListener("click", () => fitAround(run.marks[button.dataset.mark])));
$("search").addEventListener("input", search);

const nearest = (event) => {
  const near = drawn.map(([px, y, index]) => [Math.hypot(px - event.offsetX, (y - event.offsetY) / 3), index]);
  const best = near.reduce((a, b) => (b[0] < a[0] ? b : a), [9, undefined]);
  return best[1];
};
let drag = null;
canvas.addEventListener("wheel", (event) => {
  if (event.offsetX < LEFT) return;
  event.preventDefault();
  if (event.shiftKey) move(event.deltaY / 1000);
  else zoom(event.deltaY > 0 ? 1.25 : 0.8, timeAt(event.offsetX));
}, { passive: false });
canvas.addEventListener("pointerdown", (event) => {
  drag = { from: event.offsetX, view, moved: false };
  canvas.setPointerCapture(event.pointerId);
});
canvas.addEventListener("pointermove", (event) => {
  if (drag) {
    const by = ((drag.from - event.offsetX) / (width - LEFT)) * (drag.view[1] - drag.view[0]);
    drag.moved ||= Math.abs(drag.from - event.offsetX) > 3;
    if (drag.moved) show(drag.view[0] + by, drag.view[1] + by);
    return;
  }
  const index = nearest(event);
  const entry = run.entries[index];
  canvas.title = entry ? describe(entry) : "";
});
canvas.addEventListener("pointerup", (event) => {
  if (!drag.moved) select(nearest(event), false);
  drag = null;
});
new ResizeObserver(() => canvas.clientWidth !== width && requestAnimationFrame(() => fit(view))).observe(canvas);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
fit(run.window);
document.documentElement.dataset.ready = "yes";
