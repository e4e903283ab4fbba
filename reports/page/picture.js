// Draws the timeline diagram of a run: one row per server and client, time from left to right, and
// messages as arrows. The data comes from the element `run`, which `src/html.rs` writes.
"use strict";

const run = JSON.parse(document.getElementById("run").textContent);
run.entries = run.entries.map(([time, who, text, kind, to]) => ({ time, who, text, kind, to }));
const [ROUTINE, EVIDENCE] = [1, 2];
const $ = (id) => document.getElementById(id);
const canvas = $("picture");
const context = canvas.getContext("2d");
const LEFT = 90, TOP = 20, SERVER = 44, CLIENT = 22;
// Routine (per-transaction) events are hidden when more than this many events are in view.
const ROUTINE_MAX = 1500;

const rowOf = new Map();
let height = TOP + (run.faults.length ? 22 : 0);
for (const [name, size] of [...run.servers.map((s) => [s.name, SERVER]), ...run.clients.map((c) => [c, CLIENT])]) {
  rowOf.set(name, height + size / 2);
  height += size;
}
canvas.style.height = `${height + 4}px`;

const ends = run.entries.flatMap((m, index) => (m.kind === EVIDENCE ? [index] : []));
let view = run.window;
let selected = -1;
let found = [];
let drawn = [];

const place = (entry) => [entry.who, entry.to.map(([to]) => to).join()].filter(Boolean).join(" -> ");
const width = () => canvas.clientWidth;
const x = (time) => LEFT + ((time - view[0]) / (view[1] - view[0])) * (width() - LEFT - 8);
const timeAt = (px) => view[0] + ((px - LEFT) / (width() - LEFT - 8)) * (view[1] - view[0]);
const seconds = (us) => (us / 1e6).toFixed(6);
const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`);

// Returns the index of the first event at or after `time`.
function firstFrom(time) {
  let [low, high] = [0, run.entries.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (run.entries[middle].time < time) low = middle + 1;
    else high = middle;
  }
  return low;
}

function line(x1, y1, x2, y2, style, dash = []) {
  context.strokeStyle = style;
  context.setLineDash(dash);
  context.beginPath();
  context.moveTo(x1, y1);
  context.lineTo(x2, y2);
  context.stroke();
  context.setLineDash([]);
}

function bar(from, until, y, size, style, label = "") {
  if (until < view[0] || from > view[1]) return;
  const [start, end] = [Math.max(x(from), LEFT), Math.min(x(until), width())];
  context.fillStyle = style;
  context.fillRect(start, y, Math.max(end - start, 1), size);
  if (label && end - start > 7 * label.length) {
    context.fillStyle = colour("ink");
    context.fillText(label, start + 3, y + size - 4);
  }
}

function grid() {
  const steps = [1, 2, 5].flatMap((n) => [...Array(9)].map((_, e) => n * 10 ** e)).sort((a, b) => a - b);
  const step = steps.find((s) => (view[1] - view[0]) / s < 12) ?? 1e9;
  for (let t = Math.ceil(view[0] / step) * step; t <= view[1]; t += step) {
    line(x(t), TOP - 4, x(t), height, colour("rule"));
    context.fillText(`${+(t / 1e6).toFixed(6)} s`, x(t) + 2, 11);
  }
}

function arrow(entry, style) {
  const y = rowOf.get(entry.who);
  for (const [to, arrival] of entry.to) {
    const end = rowOf.get(to);
    const lost = arrival === null;
    const [toX, toY] = lost ? [x(entry.time) + 12, (y + end) / 2] : [x(arrival), end];
    line(x(entry.time), y, toX, toY, style, lost ? [4, 3] : []);
    context.fillStyle = style;
    context.fillRect(toX - 2, toY - 2, 4, 4);
  }
}

function draw() {
  const ratio = window.devicePixelRatio || 1;
  canvas.width = width() * ratio;
  canvas.height = canvas.clientHeight * ratio;
  context.scale(ratio, ratio);
  context.font = "11px system-ui, sans-serif";
  context.fillStyle = colour("dim");
  grid();
  for (const [from, until, words] of run.faults) bar(from, until, TOP, 16, colour("fault"), words);
  for (const server of run.servers) {
    const y = rowOf.get(server.name);
    for (const [state, from, until, words] of server.spans) bar(from, until, y - 10, 20, colour(state), words);
    for (const [from, until] of server.pauses) bar(from, until, y - 2, 4, colour("ink"));
  }
  const results = { ok: colour("ok"), failed: colour("failed"), unknown: colour("unknown") };
  for (const [client, from, until, result] of run.operations) bar(from, until, rowOf.get(client) - 5, 10, results[result]);

  const [first, last] = [firstFrom(view[0]), firstFrom(view[1])];
  const all = last - first <= ROUTINE_MAX;
  const marked = new Set(found);
  const colours = { found: colour("found"), kinds: ["ink", "dim", "evidence"].map(colour) };
  const taken = new Set();
  drawn = [];
  for (let index = first; index < last; index++) {
    const entry = run.entries[index];
    const hit = marked.has(index);
    const special = entry.kind === EVIDENCE || index === selected;
    if (!special && !hit && !all && entry.kind === ROUTINE) continue;
    // Draw at most one event per row and pixel column.
    const column = `${entry.who} ${Math.round(x(entry.time))} ${hit}`;
    if (!special && taken.has(column)) continue;
    taken.add(column);
    const y = rowOf.get(entry.who);
    const style = hit ? colours.found : colours.kinds[entry.kind];
    context.lineWidth = special || hit ? 2 : 1;
    if (entry.to.length) arrow(entry, style);
    else line(x(entry.time), y - 12, x(entry.time), y + 12, style);
    if (index === selected) context.strokeRect(x(entry.time) - 6, y - 15, 12, 30);
    drawn.push([x(entry.time), y, index]);
  }
  context.lineWidth = 1;
  context.clearRect(0, 0, LEFT - 4, height);
  context.fillStyle = colour("ink");
  for (const [name, y] of rowOf) context.fillText(name, 2, y + 4);
}

function show(from, until) {
  const length = Math.min(Math.max(until - from, 20), run.end);
  const start = Math.min(Math.max(from, 0), run.end - length);
  view = [start, start + length];
  draw();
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
  $("words").textContent = `${seconds(entry.time)}  ${place(entry)}  ${entry.text}`;
  document.querySelectorAll("#timeline tr").forEach((row) => {
    row.classList.toggle("selected", Number(row.dataset.entry) === index);
    if (centre === false && row.classList.contains("selected")) row.scrollIntoView({ block: "nearest" });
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

const violation = () => (ends.length ? select(ends[ends.length - 1]) : show(...run.window));
const timeline = [...document.querySelectorAll("#timeline tr[data-entry]")].map((row) => Number(row.dataset.entry));
const keys = {
  ArrowLeft: () => move(-0.2), ArrowRight: () => move(0.2),
  "+": () => zoom(0.5), "=": () => zoom(0.5), "-": () => zoom(2),
  0: () => show(0, run.end), v: violation,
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
$("search").addEventListener("input", search);

const nearest = (event) => {
  const near = drawn.map(([px, y, index]) => [Math.hypot(px - event.offsetX, (y - event.offsetY) / 3), index]);
  const best = near.reduce((a, b) => (b[0] < a[0] ? b : a), [9, undefined]);
  return best[1];
};
let drag = null;
canvas.addEventListener("wheel", (event) => {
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
    const by = ((drag.from - event.offsetX) / (width() - LEFT)) * (drag.view[1] - drag.view[0]);
    drag.moved ||= Math.abs(drag.from - event.offsetX) > 3;
    if (drag.moved) show(drag.view[0] + by, drag.view[1] + by);
    return;
  }
  const index = nearest(event);
  const entry = run.entries[index];
  canvas.title = entry ? `${seconds(entry.time)}  ${place(entry)}\n${entry.text}` : "";
});
canvas.addEventListener("pointerup", (event) => {
  if (!drag.moved) select(nearest(event), false);
  drag = null;
});
window.addEventListener("resize", draw);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
draw();
document.documentElement.dataset.ready = "yes";
