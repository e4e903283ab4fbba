// Changes the view and the selection that `draw.js` paints, and handles the keys, the buttons and the search.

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

// Returns the position of the selected event if that is in view, and otherwise the middle of the view.
function findFocus() {
  const entry = run.entries[selected];
  return entry && isInView(entry.time) ? scale.position(entry.time) : (view[0] + view[1]) / 2;
}

// Scales the view, in which the position `at` keeps its place.
function zoom(factor, at = findFocus()) {
  const allowed = Math.max(factor, VIEW_STEPS_MIN / (view[1] - view[0]));
  show(at - (at - view[0]) * allowed, at + (view[1] - at) * allowed);
}

// Selects an event in the timeline table and in the status line, or none for -1. The caller draws.
function setSelection(index) {
  selected = index;
  $("words").textContent = index < 0 ? "" : describe(run.entries[index]);
  document.querySelectorAll("#timeline tr").forEach((row) => {
    row.classList.toggle("selected", Number(row.dataset.entry) === index);
  });
}

// Scrolls the page until the diagram is between the controls and the status line. If it is too tall,
// the lane of the selected event is enough.
function revealDiagram() {
  const top = document.querySelector(".controls").offsetHeight, bottom = innerHeight - $("words").offsetHeight;
  const start = canvas.getBoundingClientRect().top;
  const lane = run.lanes[run.entries[selected]?.lane];
  const shown = Math.min(height, bottom - top);
  const from = start + clamp((lane?.y ?? 0) - shown / 2, 0, height - shown);
  scrollBy(0, clamp(0, from + shown - bottom, from - top));
}

// Selects an event, and moves it to the middle of the diagram, and the diagram into the window.
function goTo(index) {
  setSelection(index);
  const half = (view[1] - view[0]) / 2;
  const position = scale.position(run.entries[index].time);
  show(position - half, position + half);
  revealDiagram();
}

// A search ignores case, and the padding of the text report.
const normalise = (text) => text.replace(/\s+/g, " ").trim().toLowerCase();
let searchedLines;

// The effects of a fault are also found by its kind in the scenario, which their text may lack.
function listSearchedLines() {
  const kinds = new Map(run.faults.flatMap((fault) => fault.lines.map((line) => [line.entry, fault.kind])));
  return run.entries.map((entry) => normalise(`${describe(entry)} ${kinds.get(entry.index) ?? ""}`));
}

function search() {
  const text = normalise($("search").value);
  searchedLines ??= listSearchedLines();
  found = new Set(text ? [...run.entries.keys()].filter((index) => searchedLines[index].includes(text)) : []);
  $("words").textContent = text ? `${found.size} found; press Enter for the next match` : "";
  show(...view);
}

function next(list, step) {
  if (!list.length) return;
  const at = list.findIndex((index) => index >= selected);
  const here = at < 0 ? list.length : at;
  const skip = step > 0 && list[here] !== selected ? 0 : step;
  goTo(list[(here + skip + list.length) % list.length]);
}

const keys = {
  ArrowLeft: () => move(-0.2), ArrowRight: () => move(0.2),
  "+": () => zoom(0.5), "=": () => zoom(0.5), "-": () => zoom(2),
  0: () => fit(withMargin([0, run.end])),
  n: () => next([...found], 1), p: () => next([...found], -1),
  j: () => next(run.timeline, 1), k: () => next(run.timeline, -1),
  "/": () => $("search").focus(),
};
if (document.querySelector("[data-key=v]")) {
  keys.v = () => {
    fit(withMargin(run.window));
    revealDiagram();
  };
}
document.addEventListener("keydown", (event) => {
  const typing = event.target === $("search");
  if (typing && event.key === "Enter") return next([...found], event.shiftKey ? -1 : 1);
  if (typing && event.key === "Escape") return $("search").blur();
  const act = keys[event.key];
  if (typing || !act || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  act();
});
document.querySelectorAll("[data-key]").forEach((button) => button.addEventListener("click", () => keys[button.dataset.key]()));
document.querySelectorAll("#timeline tr[data-entry]").forEach((row) => row.addEventListener("click", () => {
  // The reader may have dragged over the row to copy its text.
  if (getSelection().isCollapsed || !getSelection().containsNode(row, true)) goTo(Number(row.dataset.entry));
}));
document.querySelectorAll("[data-mark]").forEach((button) => button.addEventListener("click", () => {
  const mark = run.marks[button.dataset.mark];
  setSelection(mark.lines.find((line) => line.number === Number(button.textContent)).entry);
  fitAround(mark);
  revealDiagram();
}));
$("search").addEventListener("input", search);

new ResizeObserver(() => canvas.clientWidth !== width && requestAnimationFrame(() => fit(view))).observe(canvas);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
