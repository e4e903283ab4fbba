// Draws the diagram of a run: one lane per server and client, with time from left to right. The
// data comes from the element `run`, and `src/diagram` describes it. Times are in microseconds.
//
// Shapes are painted immediately. Text is collected in `labels`, which never overlap, and is
// painted last on opaque backgrounds.
"use strict";

const $ = (id) => document.getElementById(id);
const run = JSON.parse($("run").textContent);
run.entries = run.entries.map(([time, lane, place, text, kind, to]) => ({ time, lane, place, text, kind, to }));
const canvas = $("picture");
const context = canvas.getContext("2d");
const FONT = "12px system-ui, sans-serif";
// Sizes in pixels.
const LEFT = 150, AXIS = 22, LINE = 16, ROW = LINE + 3, PADDING = 4, BADGE = 20, TEXT_MAX = 720;
const SERVER_BAR = 20, CLIENT_BAR = 10, MARK_MIN = 10, GAP = 8;
// Routine events are hidden when more than this many events are in view.
const ROUTINE_MAX = 600;
// The rows of fault labels in one lane. Further labels appear when the reader zooms in.
const FAULT_ROWS_MAX = 4;
// With more servers, only those with faults reserve a row for labels.
const SPACED_SERVERS_MAX = 12;

const plan = { name: "fault plan", bar: 0 };
for (const lane of run.lanes) lane.bar = lane.spans.length ? SERVER_BAR : CLIENT_BAR;
const lanes = run.plan.length ? [plan, ...run.lanes] : run.lanes;
const faults = run.entries.filter((entry) => entry.kind === "fault");
const isCrowded = run.lanes.filter((lane) => lane.bar === SERVER_BAR).length > SPACED_SERVERS_MAX;

let view = run.window;
let selected = -1;
let found = [];
let width = 0, height = 0;
// What the last `draw` has painted: the events as [x, y, index], and the labels.
let drawn = [], labels = [];

const clamp = (value, low, high) => Math.max(low, Math.min(value, high));
const x = (time) => LEFT + ((time - view[0]) / (view[1] - view[0])) * (width - LEFT);
const timeAt = (px) => view[0] + ((px - LEFT) / (width - LEFT)) * (view[1] - view[0]);
const isInView = (from, until = from) => until >= view[0] && from <= view[1];
const style = getComputedStyle(document.documentElement);
const colour = (name) => style.getPropertyValue(`--${name}`);
const overlaps = (a, b) => a.x < b.x + b.w && b.x < a.x + a.w && a.y < b.y + b.h && b.y < a.y + a.h;

// Layout

// Removes the middle of a text that is wider than `max`.
function shorten(text, max) {
  let short = text;
  for (let kept = text.length >> 1; kept > 0 && context.measureText(short).width > max; kept--) {
    short = `${text.slice(0, kept)}…${text.slice(-kept)}`;
  }
  return short;
}

// Measures a label. A line has a `text`, and may have the `number` of a record of the verdict.
function measure(lines, look, max = Math.min(TEXT_MAX, width - LEFT - 2 * BADGE)) {
  const indent = PADDING + (lines.some((line) => line.number) ? BADGE : 0);
  lines = lines.map((line) => ({ ...line, text: shorten(line.text, max) }));
  const widest = Math.max(...lines.map((line) => context.measureText(line.text).width));
  return { lines, indent, w: indent + widest + PADDING, h: lines.length * ROW - 3, ...look };
}

// Returns the horizontal extent of a mark, which stays visible however short the operation is.
function extent(mark) {
  const [from, until] = [x(mark.from), x(mark.until)];
  const extra = Math.max(0, MARK_MIN - (until - from)) / 2;
  return [from - extra, until + extra];
}

// Stacks the labels of a lane's marks and faults above its bar, in at most `rows` rows. Each label
// points to its `anchor`, and its `y` is relative to the bottom of the first row.
function callouts(lane, rows) {
  const placed = [];
  const inView = faults.filter((it) => run.lanes[it.lane] === lane && isInView(it.time));
  const place = (label, anchor, rows) => {
    const sides = [anchor, anchor - label.w].map((left) => clamp(left, LEFT, width - label.w - 1));
    // Prefer the side on which the label hides fewer pointers of other labels.
    const hidden = (left) => inView.filter(({ time }) => x(time) > left + 1 && x(time) < left + label.w - 1).length;
    sides.sort((a, b) => hidden(a) - hidden(b));
    for (let row = label.lines.length; row <= rows; row++) {
      for (const left of sides) {
        const box = { ...label, anchor, x: left, y: -row * ROW };
        const padded = { ...box, x: left - PADDING, w: box.w + 2 * PADDING };
        if (!placed.some((other) => overlaps(padded, other))) return placed.push(box);
      }
    }
    return 0;
  };
  for (const mark of run.marks.filter((it) => run.lanes[it.lane] === lane && isInView(it.from, it.until))) {
    const anchor = (Math.max(x(mark.from), LEFT) + Math.min(x(mark.until), width)) / 2;
    const look = { fill: "cited-fill", border: "cited" };
    const number = mark.lines.find((line) => line.number).number;
    place(measure(mark.lines, look), anchor, rows) || place(measure([{ number, text: "" }], look), anchor, rows);
  }
  const faultRows = Math.min(rows, Math.max(FAULT_ROWS_MAX, rowsOf(placed) + 1));
  // Short labels come first, so that a few long ones do not fill the rows.
  for (const { time, text } of inView.sort((a, b) => a.text.length - b.text.length)) {
    place(measure([{ text }], { fill: "fault-fill", border: "fault" }), x(time), faultRows);
  }
  return placed;
}

// Stacks the planned faults like `callouts`. Each has a label, and a bar from `start` to `end`.
function plannedFaults(rows) {
  const ends = Array(Math.min(rows, FAULT_ROWS_MAX)).fill(0);
  return run.plan.filter((it) => isInView(it.from, it.until)).flatMap(({ from, until, text }) => {
    const label = measure([{ text }], {});
    const [start, end] = [Math.max(x(from), LEFT), Math.min(x(until), width)];
    const beside = end + label.w < width ? end + 2 : Math.max(start - label.w, LEFT);
    const isInside = end - start > label.w + 2;
    const left = isInside ? start + 2 : beside;
    const row = ends.findIndex((taken) => taken <= Math.min(start, left));
    if (row < 0) return [];
    ends[row] = Math.max(end, left + label.w) + PADDING;
    return [{ ...label, fill: isInside ? "fault-fill" : "page", start, end, x: left, y: -(row + 1) * ROW }];
  });
}

const linksFrom = (lane) => run.links.filter((link) => run.lanes[run.marks[link.from].lane] === lane);
const rowsOf = (placed) => Math.max(0, ...placed.map((label) => -label.y / ROW));

// Gives each lane the height that its labels need in the current view. Panning and zooming keep
// these heights, so that the lanes do not move under the pointer.
function layOut() {
  width = canvas.clientWidth;
  context.font = FONT;
  height = AXIS;
  for (const lane of lanes) {
    const needed = rowsOf(lane === plan ? plannedFaults(Infinity) : callouts(lane, Infinity));
    const isQuiet = isCrowded && lane !== plan && !faults.some((it) => run.lanes[it.lane] === lane);
    lane.rows = Math.max(needed, lane.bar === CLIENT_BAR || isQuiet ? 0 : 1);
    lane.top = height;
    lane.base = height + PADDING + lane.rows * ROW;
    const gap = lane.rows && lane.bar ? GAP : 0;
    lane.y = lane.base + gap + lane.bar / 2;
    height = lane.y + lane.bar / 2 + Math.max(gap, linksFrom(lane).length * ROW) + PADDING;
  }
  canvas.style.height = `${height}px`;
}

// Painting

function stroke(path, name, lineWidth = 1, dash = []) {
  Object.assign(context, { strokeStyle: colour(name), lineWidth });
  context.setLineDash(dash);
  context.stroke(new Path2D(path));
}

function fill(path, name) {
  context.fillStyle = colour(name);
  context.fill(new Path2D(path));
}

const rectangle = (left, top, w, h) => `M${left},${top} h${w} v${h} h${-w} z`;

function arrowhead(tipX, tipY, angle, size, name) {
  const corner = (turn) => [tipX - size * Math.cos(angle + turn), tipY - size * Math.sin(angle + turn)];
  fill(`M${tipX},${tipY} L${corner(0.45)} L${corner(-0.45)} z`, name);
}

// Paints the visible part of an interval, and returns its horizontal extent.
function bar(from, until, y, size, name) {
  const [start, end] = [Math.max(x(from), LEFT), Math.min(x(until), width)];
  context.fillStyle = colour(name);
  context.fillRect(start, y - size / 2, Math.max(end - start, 1), size);
  return [start, end];
}

function markBox(mark) {
  const [[start, end], lane] = [extent(mark), run.lanes[mark.lane]];
  return { x: start, y: lane.y - lane.bar / 2 - 3, w: end - start, h: lane.bar + 6 };
}

// Adds a label at the first of `places` where it covers no other label and no mark.
function write(label, places) {
  const taken = [...labels, ...run.marks.map(markBox)];
  const boxes = places.map(([left, middle]) => ({ ...label, x: left, y: middle - label.h / 2 }));
  const free = boxes.find((box) => box.x + box.w <= width && !taken.some((other) => overlaps(box, other)));
  if (free) labels.push(free);
}

// Returns the round times in a range that fills the width, at least 100 pixels apart.
function ticks(from, until) {
  const least = ((until - from) * 100) / (width - LEFT);
  const step = [1, 2, 5, 10].map((n) => n * 10 ** Math.floor(Math.log10(least))).find((it) => it >= least);
  const times = [];
  for (let tick = Math.ceil(from / step); tick * step <= until; tick++) times.push(tick * step);
  return times.map((time) => ({ time, text: `${+(time / 1e6).toFixed(6)} s` }));
}

function drawAxis() {
  for (const { time, text } of ticks(...view)) {
    stroke(`M${x(time)},4 V${height}`, "rule");
    write(measure([{ text }], { ink: "dim" }), [[x(time), AXIS / 2]]);
  }
}

function drawStall() {
  if (!run.stall || !isInView(run.stall.from, run.stall.until)) return;
  const [start] = bar(run.stall.from, run.stall.until, height / 2, height, "cited-fill");
  stroke(`M${x(run.stall.from)},0 V${height}`, "cited", 1, [4, 3]);
  const label = measure([{ text: run.stall.text }], { fill: "cited-fill", ink: "cited" });
  write(label, [[Math.min(start + 1, width - label.w), AXIS / 2]]);
}

function drawPlan() {
  const placed = plannedFaults(plan.rows);
  const total = run.plan.filter((it) => isInView(it.from, it.until)).length;
  plan.name = placed.length < total ? `fault plan (${placed.length} of ${total})` : "fault plan";
  for (const label of placed) {
    const y = plan.base + label.y;
    fill(rectangle(label.start, y, label.end - label.start, LINE), "fault-fill");
    fill(rectangle(label.start, y, 2, LINE), "fault");
    labels.push({ ...label, y });
  }
}

function drawLane(lane) {
  for (const [state, { from, until, text }] of lane.spans) {
    if (!isInView(from, until)) continue;
    const [start, end] = bar(from, until, lane.y, lane.bar, state);
    const choices = [text, state].map((text) => measure([{ text }], { fill: state }));
    const label = choices.find((it) => it.w + 2 * GAP < end - start);
    if (label) write(label, [[start + GAP, lane.y], [end - GAP - label.w, lane.y]]);
  }
  for (const [from, until] of lane.pauses) {
    if (isInView(from, until)) bar(from, until, lane.y + lane.bar / 2 + 2, 4, "paused");
  }
  // Skip an operation that covers the same pixels as the previous one with its result.
  const previous = {};
  for (const [from, until, result] of lane.operations) {
    if (!isInView(from, until)) continue;
    const pixels = `${Math.round(x(from))} ${Math.round(x(until))}`;
    if (previous[result] !== pixels) bar(from, until, lane.y, lane.bar, result);
    previous[result] = pixels;
  }
}

function drawEntry(entry, name, lineWidth) {
  const [from, lane] = [x(entry.time), run.lanes[entry.lane]];
  if (!entry.to.length) stroke(`M${from},${lane.y - lane.bar / 2 - 2} v${lane.bar + 4}`, name, lineWidth);
  for (const [index, arrival] of entry.to) {
    const to = run.lanes[index];
    const down = Math.sign(to.y - lane.y);
    const [start, end] = [lane.y + (down * lane.bar) / 2, to.y - (down * to.bar) / 2];
    if (arrival === null) {
      stroke(`M${from},${start} L${from + 12},${end - down * GAP}`, name, lineWidth, [3, 3]);
    } else {
      stroke(`M${from},${start} L${x(arrival)},${end}`, name, lineWidth);
      arrowhead(x(arrival), end, Math.atan2(end - start, x(arrival) - from), 6, name);
    }
  }
}

function drawEntries() {
  const visible = [...run.entries.keys()].filter((index) => isInView(run.entries[index].time));
  const matches = new Set(found), columns = new Set();
  for (const index of visible) {
    const entry = run.entries[index];
    const [at, lane] = [x(entry.time), run.lanes[entry.lane]];
    const isFound = matches.has(index) || index === selected;
    if (entry.kind === "routine" && visible.length > ROUTINE_MAX && !isFound) continue;
    // Draw at most one event of a kind per lane, route and pair of pixel columns.
    const route = entry.to.map(([to, arrival]) => `${to} ${arrival === null}`);
    const column = `${entry.lane} ${at >> 1} ${entry.kind} ${isFound} ${route}`;
    if (columns.has(column) && index !== selected) continue;
    columns.add(column);
    const isProminent = isFound || entry.kind === "fault" || entry.kind === "cited";
    drawEntry(entry, isFound ? "found" : entry.kind, isProminent ? 2 : 1);
    if (entry.kind === "fault") arrowhead(at, lane.y - lane.bar / 2, Math.PI / 2, 10, "fault");
    if (index === selected) stroke(rectangle(at - 9, lane.y - lane.bar / 2 - 6, 18, lane.bar + 12), "found", 2);
    drawn.push([at, lane.y, index]);
  }
}

function drawCallouts(lane) {
  for (const label of callouts(lane, lane.rows)) {
    const y = lane.base + label.y;
    stroke(`M${label.anchor},${y} V${lane.y - lane.bar / 2}`, label.border);
    labels.push({ ...label, y });
  }
}

// Joins one mark to the start of another. The arrow runs below the bar of the first, where it hides
// no operation.
function drawLink(link, index) {
  const [from, to] = [link.from, link.to].map((mark) => markBox(run.marks[mark]));
  const [start, end, endY] = [from.x + from.w / 2, to.x, to.y + to.h / 2];
  // Arrows turn at different distances, so that they do not merge.
  const turn = end - 18 - 6 * (index % 3);
  const row = linksFrom(run.lanes[run.marks[link.from].lane]).indexOf(link);
  const below = from.y + from.h + (row + 0.5) * ROW;
  const points = [[start, from.y + from.h], [start, below], [turn, below], [turn, endY], [end - 2, endY]];
  stroke(`M${points.join(" L")}`, "page", 5);
  stroke(`M${points.join(" L")}`, "cited", 2);
  if (link.is_directed) arrowhead(end, endY, 0, 11, "cited");

  const label = measure([{ text: link.text }], { fill: "cited", ink: "page" });
  const length = ([a, b]) => Math.hypot(a[0] - b[0], a[1] - b[1]);
  const segments = points.slice(1).map((point, i) => [points[i], point]).sort((a, b) => length(b) - length(a));
  const places = segments.flatMap(([a, b]) =>
    [0.5, 0.3, 0.7, 0.1, 0.9].map((part) => [a[0] + (b[0] - a[0]) * part - label.w / 2, a[1] + (b[1] - a[1]) * part]));
  write(label, places.filter(([left]) => left >= LEFT));
}

function drawNames() {
  context.clearRect(0, 0, LEFT, height);
  for (const lane of lanes) {
    const isCited = run.marks.some((mark) => run.lanes[mark.lane] === lane);
    const label = measure([{ text: lane.name }], { ink: isCited ? "cited" : "ink" }, LEFT - 2 * PADDING);
    labels.push({ ...label, x: 0, y: lane === plan ? lane.top + PADDING : lane.y - LINE / 2 });
  }
}

function paintLabel(label) {
  const box = rectangle(label.x, label.y, label.w, label.h);
  if (label.fill) fill(box, label.fill);
  if (label.border) stroke(box, label.border);
  label.lines.forEach(({ number, text }, row) => {
    const top = label.y + row * ROW;
    if (number) {
      fill(rectangle(label.x, top, BADGE, LINE), "cited");
      context.fillStyle = colour("page");
      context.fillText(number, label.x + (BADGE - context.measureText(number).width) / 2, top + 12);
    }
    context.fillStyle = colour(label.ink ?? "ink");
    context.fillText(text, label.x + label.indent, top + 12);
  });
}

function draw() {
  const ratio = window.devicePixelRatio || 1;
  Object.assign(canvas, { width: width * ratio, height: height * ratio });
  context.scale(ratio, ratio);
  Object.assign(context, { font: FONT, lineJoin: "round" });
  [drawn, labels] = [[], []];
  drawStall();
  drawAxis();
  for (const lane of lanes) stroke(`M0,${lane.top + 0.5} H${width}`, "rule");
  if (run.plan.length) drawPlan();
  run.lanes.forEach(drawLane);
  drawEntries();
  run.lanes.forEach(drawCallouts);
  for (const box of run.marks.map(markBox)) {
    const path = rectangle(box.x, box.y, box.w, box.h);
    stroke(path, "page", 2);
    fill(path, "cited");
  }
  run.links.forEach(drawLink);
  drawNames();
  labels.forEach(paintLabel);
  canvas.dispatchEvent(new Event("drawn"));
}
