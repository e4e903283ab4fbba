// Handles the keyboard and the mouse: changes the view and the selection that `draw.js` paints.

// Lengths on the scale. One step can hold thousands of routine events.
const CONTEXT_STEPS = 12, VIEW_STEPS_MIN = 1e-4;
const describe = ({ time, place, text }) => `${(Math.floor(time) / 1e6).toFixed(6)}  ${place}  ${text}`;

// Shows a range of positions on the scale.
function show(from, until) {
  const [first, last] = withMargin([0, run.end]);
  const length = clamp(until - from, VIEW_STEPS_MIN, last - first);
  const start = clamp(from, first, last - length);
  view = [start, start + length];
  if (listLanesInView().some((lane) => !lanes.includes(lane))) layOut();
  draw();
}

// Like `show`, and resizes the lanes for their labels.
function fit(range) {
  view = range;
  layOut();
  draw();
}

// Converts a time range to positions, with some space on both sides.
function withMargin(times) {
  const [from, until] = times.map(scale.position);
  const margin = (until - from) / 20 + 1;
  return [from - margin, until + margin];
}

// Shows an interval with the steps that have led to it.
function fitAround({ from, until }) {
  const [start, end] = withMargin([from, until]);
  fit([start - CONTEXT_STEPS, end]);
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
  const position = scale.position(entry.time);
  if (centre) show(position - half, position + half);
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

const keys = {
  ArrowLeft: () => move(-0.2), ArrowRight: () => move(0.2),
  "+": () => zoom(0.5), "=": () => zoom(0.5), "-": () => zoom(2),
  0: () => fit(withMargin([0, run.end])), v: () => fit(withMargin(run.window)),
  n: () => next(found, 1), p: () => next(found, -1),
  ArrowDown: () => next(run.timeline, 1), ArrowUp: () => next(run.timeline, -1),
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
  else zoom(event.deltaY > 0 ? 1.25 : 0.8, positionAt(event.offsetX));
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
fit(withMargin(run.window));
document.documentElement.dataset.ready = "yes";
