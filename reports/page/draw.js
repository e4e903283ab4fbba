// Draws the diagram of a run: one lane per server and client, with time from left to right. The
// data comes from the element `run`, and `src/diagram` describes it. Times are in microseconds.
//
// Shapes are painted immediately. Text is collected in `labels`, which never overlap, and is
// painted last on opaque backgrounds.
"use strict";

const $ = (id) => document.getElementById(id);
const run = JSON.parse($("run").textContent);
run.entries = run.entries.map(([time, lane, place, text, kind, to, label], index) => ({ index, time, lane, place, text, kind, to, label }));
const canvas = $("picture");
const context = canvas.getContext("2d");
const FONT = "12px system-ui, sans-serif";
// Sizes in pixels.
const AXIS = 22, HATCH = 18, LINE = 16, ROW = LINE + 3, PADDING = 4, BADGE = 20, TEXT_MAX = 720;
const SERVER_BAR = 20, CLIENT_BAR = 10, MARK_MIN = 10, GAP = 8;
// Routine events are hidden in a band of this many pixels if it has too many events.
const BAND = 24, BAND_EVENTS_MAX = 16;
// Finding a place for a label takes time, so only the most important events try.
const LABELLED_MAX = 300, PIXELS_PER_LABEL = 50;
// The rows of fault labels in one lane, and the lines of one label. Further labels appear when the reader zooms in.
const FAULT_ROWS_MAX = 5, FAULT_LINES_MAX = 3;
// The rows for the labels of messages and other events: above one server, and above all together.
const EVENT_ROWS = 5, EVENT_ROWS_TOTAL = 25;
const EVENT_TEXT_MAX = 340;
// No label has space for more characters from each end of its text.
const LABEL_END_CHARS = 150;
// The column of the lanes' names takes at most this many pixels, and this share of the width.
const NAMES_MAX = 240, NAMES_SHARE_MAX = 0.33, NAMES_MIN = 110;
// A message that is sent this shortly before the end of the run has had no time to arrive.
const IN_FLIGHT_MAX = 100e3;
// Time is marked as compressed where a pixel stands for this many times more than in the busy parts of the view.
const COMPRESSION_MIN = 30;

for (const lane of run.lanes) lane.bar = lane.spans.length ? SERVER_BAR : CLIENT_BAR;
for (const entry of run.entries) {
  entry.times = [entry.time, ...entry.to.map(([, arrival]) => arrival ?? entry.time)];
  entry.until = Math.max(...entry.times);
}
const explaining = new Set(run.timeline.map((index) => run.entries[index]));
// A client without a server reconnects all the time.
const isRoutine = (entry) =>
  entry.kind === "routine" || entry.kind === "repetition" || (entry.kind === "rare" && run.lanes[entry.lane].bar === CLIENT_BAR);
const isNotable = (entry) => !isRoutine(entry) || explaining.has(entry);
const scale = makeScale([
  [
    0, run.end, ...run.window,
    ...[...run.marks, ...run.faults].flatMap(({ from, until }) => [from, until]),
    ...run.lanes.flatMap((lane) => lane.spans.map(([, span]) => span.from)),
    ...[...explaining].flatMap((entry) => entry.times),
  ],
  run.entries.filter(isNotable).flatMap((entry) => entry.times),
  run.entries.filter((entry) => entry.kind !== "repetition").flatMap((entry) => entry.times),
]);

// The positions on the scale at the two edges.
let view = [0, 1];
// The lanes that are not hidden.
let lanes = [];
let selected = -1;
// The indices of the events that match the search.
let found = new Set();
// `LEFT` is the width of the lanes' names.
let width = 0, height = 0, LEFT = 0;
// What the last `draw` has painted: the events as [x, y, index], the labels, and the compressed times.
let drawn = [], labels = [], compressed = [];

const clamp = (value, low, high) => Math.max(low, Math.min(value, high));
const x = (time) => LEFT + ((scale.position(time) - view[0]) / (view[1] - view[0])) * (width - LEFT);
const positionAt = (px) => view[0] + ((px - LEFT) / (width - LEFT)) * (view[1] - view[0]);
const isInView = (from, until = from) => scale.position(until) >= view[0] && scale.position(from) <= view[1];
const isHighlighted = (index) => index === selected || found.has(index);
function listEntriesInView() {
  const [first, last] = view.map(scale.time);
  const isWanted = (entry) => entry.kind !== "repetition" || explaining.has(entry) || isHighlighted(entry.index);
  return run.entries.filter((entry) => entry.until >= first && entry.time <= last && isWanted(entry)).map((entry) => entry.index);
}
const style = getComputedStyle(document.documentElement);
const colour = (name) => style.getPropertyValue(`--${name}`);
const overlaps = (a, b) => a.x < b.x + b.w && b.x < a.x + a.w && a.y < b.y + b.h && b.y < a.y + a.h;

const formatTime = (us) => `${+(us / 1e6).toFixed(6)} s`;

function formatDuration(us) {
  const [unit, size] = [["s", 1e6], ["ms", 1e3]].find(([, size]) => us >= size) ?? ["µs", 1];
  return `${+(us / size).toPrecision(3)} ${unit}`;
}

// Layout

// Removes the middle of a text that is wider than `max`.
function shorten(text, max) {
  let short = text;
  for (let kept = Math.min(text.length >> 1, LABEL_END_CHARS); kept > 0 && context.measureText(short).width > max; kept--) {
    short = `${text.slice(0, kept)}…${text.slice(-kept)}`;
  }
  return short;
}

// Measures a label. A line has a `text`, and may have the `number` of a record of the verdict, and the
// index of the `entry` that a click selects.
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

// Returns the marks or the faults of a lane that are in view.
const onLane = (intervals, lane) => intervals.filter((span) => run.lanes[span.lane] === lane && isInView(span.from, span.until));

function measureFault(fault) {
  const lines = structuredClone(fault.lines.slice(0, FAULT_LINES_MAX));
  lines[0].text = `${isInView(fault.from) ? "fault" : `fault since ${formatTime(fault.from)}`}: ${lines[0].text}`;
  if (lines.length < fault.lines.length) lines.at(-1).text += ` (and ${fault.lines.length - lines.length} more)`;
  return measure(lines, { fill: "fault-fill", border: "fault", fault });
}

// Stacks the labels of a lane's marks and faults above its bar, in at most `rows` rows. Each label
// points to its `anchor`, and its `y` is relative to the bottom of the first row.
function callouts(lane, rows) {
  const placed = [];
  const inView = onLane(run.faults, lane);
  const place = (label, anchor, rows) => {
    const sides = [anchor, anchor - label.w].map((left) => clamp(left, LEFT, width - label.w - 1));
    // Prefer the side on which the label hides fewer pointers of other labels.
    const hidden = (left) => inView.filter(({ from }) => x(from) > left + 1 && x(from) < left + label.w - 1).length;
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
  for (const mark of onLane(run.marks, lane)) {
    const anchor = (Math.max(x(mark.from), LEFT) + Math.min(x(mark.until), width)) / 2;
    const look = { fill: "cited-fill", border: "cited" };
    const cited = mark.lines.find((line) => line.number);
    if (!place(measure(mark.lines, look), anchor, rows) && cited) place(measure([{ ...cited, text: "" }], look), anchor, rows);
  }
  const faultRows = Math.min(rows, Math.max(FAULT_ROWS_MAX, rowsOf(placed) + FAULT_LINES_MAX));
  // Short labels come first, so that a few long ones do not fill the rows.
  for (const label of inView.map(measureFault).sort((a, b) => a.w - b.w)) {
    place(label, Math.max(x(label.fault.from), LEFT), faultRows);
  }
  return placed;
}

// Returns the lanes that have something to show. A spare server is down from the start, which is no event.
function listLanesInView() {
  const isEvent = (entry) => entry.until > 0 || isHighlighted(entry.index);
  const used = new Set(run.marks.map((mark) => mark.lane));
  for (const entry of listEntriesInView().map((index) => run.entries[index]).filter(isEvent)) {
    used.add(entry.lane);
    for (const [receiver] of entry.to) used.add(receiver);
  }
  return run.lanes.filter((lane, index) =>
    used.has(index) ||
    onLane(run.faults, lane).length > 0 ||
    lane.spans.some(([state, { from, until }]) => (state !== "down" || from > 0) && isInView(from, until)) ||
    lane.operations.some(([from, until]) => isInView(from, until)));
}

const linksFrom = (lane) => run.links.filter((link) => run.lanes[run.marks[link.from].lane] === lane);
const rowsOf = (placed) => Math.max(0, ...placed.map((label) => -label.y / ROW));

// Gives each lane the height that its labels need in the current view. Panning and zooming keep
// these heights until a hidden lane is needed, so that the lanes do not move under the pointer.
function layOut() {
  width = canvas.clientWidth;
  context.font = FONT;
  const widest = Math.max(NAMES_MIN, ...run.lanes.map((lane) => context.measureText(lane.name).width));
  LEFT = Math.ceil(Math.min(widest + 3 * PADDING, NAMES_MAX, width * NAMES_SHARE_MAX));
  height = AXIS + HATCH;
  lanes = listLanesInView();
  const servers = lanes.filter((lane) => lane.bar === SERVER_BAR);
  const eventRows = Math.min(EVENT_ROWS, Math.floor(EVENT_ROWS_TOTAL / servers.length));
  for (const lane of lanes) {
    lane.rows = rowsOf(callouts(lane, Infinity));
    // No arrow passes above the first lane.
    if (servers.includes(lane)) lane.rows += lane === lanes[0] ? eventRows >> 1 : eventRows;
    lane.top = height;
    lane.base = height + PADDING + lane.rows * ROW;
    const gap = lane.rows ? GAP : 0;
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

// Adds a label at the first of `places` where it covers no other label and no mark, and returns that place.
function write(label, places) {
  const taken = [...labels, ...run.marks.map(markBox)];
  const boxAt = ([left, middle]) => ({ ...label, x: left, y: middle - label.h / 2 });
  const isFree = (box) => box.x >= LEFT && box.x + box.w <= width && !taken.some((other) => overlaps(box, other));
  const place = places.find((candidate) => isFree(boxAt(candidate)));
  if (place) labels.push(boxAt(place));
  return place;
}

// Divides the view at its events into intervals of at least a few pixels, each with its time per pixel.
function listCells() {
  const [first, last] = view.map((position) => clamp(scale.time(position), 0, run.end));
  const cells = [];
  let from = first;
  for (const until of [...scale.timesBetween(first, last), last]) {
    const pixels = x(until) - x(from);
    if (pixels < PADDING) continue;
    cells.push({ from, until, rate: (until - from) / pixels });
    from = until;
  }
  return cells;
}

// Returns the intervals in which time passes much faster than in the busy parts of the view.
function findCompressed(cells) {
  const rates = cells.map((cell) => cell.rate).sort((a, b) => a - b);
  const busyRate = rates[rates.length >> 2];
  const intervals = [];
  for (const { from, until } of cells.filter((cell) => cell.rate >= COMPRESSION_MIN * busyRate)) {
    if (intervals.at(-1)?.until === from) intervals.at(-1).until = until;
    else intervals.push({ from, until });
  }
  return intervals;
}

function drawAxis() {
  const cells = listCells();
  compressed = findCompressed(cells);
  const middle = AXIS + HATCH / 2;
  // The longest intervals get their labels first.
  for (const { from, until } of compressed.sort((a, b) => b.until - b.from - (a.until - a.from))) {
    const [start, end] = bar(from, until, (AXIS + height) / 2, height - AXIS, "compressed");
    for (let left = start; left + PADDING <= end; left += PADDING) stroke(`M${left},${AXIS + HATCH} l${PADDING},${-HATCH}`, "recovering");
    const label = measure([{ text: formatDuration(until - from) }], {});
    write(label, [[(start + end - label.w) / 2, middle]]);
  }
  for (const { from } of cells) {
    const label = measure([{ text: formatTime(from) }], { ink: "dim" });
    if (write({ ...label, w: label.w + BADGE }, [[x(from), AXIS / 2]])) stroke(`M${x(from)},4 V${AXIS}`, "dim");
  }
}

function drawStall() {
  if (!run.stall || !isInView(run.stall.from, run.stall.until)) return;
  const [start] = bar(run.stall.from, run.stall.until, height / 2, height, "cited-fill");
  stroke(`M${x(run.stall.from)},0 V${height}`, "cited", 1, [4, 3]);
  const label = measure([{ text: run.stall.text }], { fill: "cited-fill", ink: "cited" });
  write(label, [[Math.min(start + 1, width - label.w), AXIS / 2]]);
}

function drawLane(lane) {
  for (const [state, { from, until, text }] of lane.spans) {
    if (!isInView(from, until)) continue;
    const [start, end] = bar(from, until, lane.y, lane.bar, state);
    const choices = [text, text.split(",")[0], state].map((text) => measure([{ text }], { fill: state }));
    const label = choices.find((it) => it.w + GAP < end - start);
    if (label) write(label, [[start + PADDING, lane.y], [end - PADDING - label.w, lane.y]]);
  }
  for (const [from, until] of lane.pauses) {
    if (isInView(from, until)) bar(from, until, lane.y + lane.bar / 2 + 2, 4, "paused");
  }
  for (const { from, until } of onLane(run.faults, lane)) bar(from, until, lane.y - lane.bar / 2 - 2, 3, "fault");
  // Skip an operation that covers the same pixels as the previous one with its result.
  const previous = {};
  for (const [from, until, result] of lane.operations) {
    if (!isInView(from, until)) continue;
    const pixels = `${Math.round(x(from))} ${Math.round(x(until))}`;
    if (previous[result] !== pixels) bar(from, until, lane.y, lane.bar, result);
    previous[result] = pixels;
  }
}

// Returns the line from the sender of a message to each receiver.
function arrowsOf(entry) {
  const lane = run.lanes[entry.lane];
  return entry.to.map(([index, arrival]) => {
    const to = run.lanes[index];
    const down = Math.sign(to.y - lane.y);
    const isLost = arrival === null;
    const start = { x: x(entry.time), y: lane.y + (down * lane.bar) / 2 };
    const end = { x: isLost ? start.x + 12 : x(arrival), y: to.y - down * (to.bar / 2 + (isLost ? GAP : 0)) };
    return { start, end, isLost, receiver: to.name };
  });
}

function drawEntry(entry, name, lineWidth) {
  const lane = run.lanes[entry.lane];
  if (!entry.to.length) stroke(`M${x(entry.time)},${lane.y - lane.bar / 2 - 2} v${lane.bar + 4}`, name, lineWidth);
  for (const { start, end, isLost } of arrowsOf(entry)) {
    stroke(`M${start.x},${start.y} L${end.x},${end.y}`, name, lineWidth, isLost ? [3, 3] : []);
    arrowhead(end.x, end.y, Math.atan2(end.y - start.y, end.x - start.x), 7, name);
  }
}

// Returns the middle of each row above a lane, from the nearest one.
const rowsAbove = (lane) => Array.from({ length: lane.rows }, (_, row) => lane.base - (row + 1) * ROW + LINE / 2);

// Adds a label beside the first of `points` that has space, with a dot on that point, and returns the point.
function writeBeside(label, points) {
  const inView = points.filter((point) => point.x >= LEFT && point.x <= width);
  for (const offset of [0, -label.w]) {
    const point = inView.find((dot) => write({ ...label, dot }, [[dot.x + offset, dot.y]]));
    if (point) return point;
  }
}

function labelMessage(entry) {
  const rows = lanes.flatMap(rowsAbove);
  const arrows = arrowsOf(entry).sort((a, b) => a.isLost - b.isLost);
  for (const { start, end, isLost } of arrows) {
    const points = rows
      .map((y) => ({ y, part: (y - start.y) / (end.y - start.y) }))
      .filter(({ part }) => part > 0 && part < 1)
      .sort((a, b) => a.part - b.part)
      .map(({ y, part }) => ({ x: start.x + part * (end.x - start.x), y }));
    const receivers = new Set(arrows.filter((arrow) => arrow.isLost === isLost).map((arrow) => arrow.receiver));
    const fate = run.end - entry.time < IN_FLIGHT_MAX ? ", in flight" : ", not received";
    const text = `${entry.label} →${[...receivers]}${isLost ? fate : ""}`;
    if (writeBeside(measure([{ text, entry: entry.index }], { fill: "veil", ink: "ink" }), points)) return;
  }
}

function labelEvent(entry) {
  const lane = run.lanes[entry.lane];
  // The lane already shows a fault or a mark.
  const isShown = entry.kind === "fault" || run.marks.some((mark) => mark.lines.some((line) => line.entry === entry.index));
  if (isShown) return;
  const label = measure([{ text: entry.text, entry: entry.index }], { fill: "veil", ink: "link" }, EVENT_TEXT_MAX);
  const point = writeBeside(label, rowsAbove(lane).map((y) => ({ x: x(entry.time), y })));
  if (point) stroke(`M${point.x},${point.y} V${lane.y - lane.bar / 2}`, "link", 1, [1, 2]);
}

// Labels the painted events while there is space: first those that explain the violation, and the latest first.
function labelEntries() {
  const rank = (entry) => (explaining.has(entry) ? 4 : 0) + (isNotable(entry) ? 2 : 0) + (entry.to.length ? 1 : 0);
  const entries = drawn.map(([, , index]) => run.entries[index]).sort((a, b) => rank(b) - rank(a) || b.time - a.time);
  const fullAt = labels.length + (width - LEFT) / PIXELS_PER_LABEL;
  for (const entry of entries.slice(0, LABELLED_MAX)) {
    // In a full view, more labels would hide the important ones.
    if (labels.length >= fullAt && !explaining.has(entry) && !(isNotable(entry) && entry.to.length)) continue;
    if (entry.to.length) labelMessage(entry);
    else if (isNotable(entry)) labelEvent(entry);
  }
}

function drawEntries() {
  const visible = listEntriesInView().filter((index) => lanes.includes(run.lanes[run.entries[index].lane]));
  const bandOf = (index) => Math.floor(x(run.entries[index].time) / BAND);
  const counts = new Map();
  for (const band of visible.map(bandOf)) counts.set(band, (counts.get(band) ?? 0) + 1);
  const isCrowded = (index) => counts.get(bandOf(index)) > BAND_EVENTS_MAX;
  $("omitted").hidden = !visible.some(isCrowded);
  const columns = new Set();
  for (const index of visible) {
    const entry = run.entries[index];
    const [at, lane] = [x(entry.time), run.lanes[entry.lane]];
    const isFound = isHighlighted(index);
    if (!isNotable(entry) && isCrowded(index) && !isFound) continue;
    // Draw at most one event of a kind per lane, route and pair of pixel columns.
    const route = entry.to.map(([to, arrival]) => `${to} ${arrival === null}`);
    const column = `${entry.lane} ${at >> 1} ${entry.kind} ${isFound} ${route} ${isFound || entry.label}`;
    if (columns.has(column) && index !== selected && !explaining.has(entry)) continue;
    columns.add(column);
    const isProminent = isFound || entry.kind === "fault" || entry.kind === "cited";
    const kind = isRoutine(entry) && explaining.has(entry) ? "rare" : entry.kind;
    drawEntry(entry, isFound ? "found" : kind, isProminent ? 2 : 1);
    if (entry.kind === "fault") arrowhead(at, lane.y - lane.bar / 2, Math.PI / 2, 10, "fault");
    drawn.push([at, lane.y, index]);
  }
}

function drawSelection() {
  const entry = run.entries[selected];
  if (!entry || !isInView(entry.time)) return;
  const lane = run.lanes[entry.lane];
  stroke(rectangle(x(entry.time) - 9, lane.y - lane.bar / 2 - 6, 18, lane.bar + 12), "found", 2);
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
  write(label, places);
}

function drawNames() {
  context.clearRect(0, 0, LEFT, height);
  if (compressed.length) labels.push({ ...measure([{ text: "compressed time" }], { ink: "dim" }), x: 0, y: AXIS });
  for (const lane of lanes) {
    const isCited = run.marks.some((mark) => run.lanes[mark.lane] === lane);
    const label = measure([{ text: lane.name }], { ink: isCited ? "cited" : "ink" }, LEFT - 2 * PADDING);
    labels.push({ ...label, x: 0, y: lane.y - LINE / 2 });
  }
}

function paintLabel(label) {
  const box = rectangle(label.x, label.y, label.w, label.h);
  if (label.fill) fill(box, label.fill);
  if (label.border) stroke(box, label.border);
  if (label.dot) fill(rectangle(label.dot.x - 2, label.dot.y - 2, 4, 4), label.ink);
  label.lines.forEach(({ number, text, entry }, row) => {
    const top = label.y + row * ROW;
    if (entry === selected) stroke(rectangle(label.x, top, label.w, LINE), "found", 2);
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
  lanes.forEach(drawLane);
  drawEntries();
  lanes.forEach(drawCallouts);
  // A narrow mark can lie within a wide one, as an expiry does within a write gap.
  for (const box of run.marks.map(markBox).sort((a, b) => b.w - a.w)) {
    const path = rectangle(box.x, box.y, box.w, box.h);
    stroke(path, "page", 4);
    fill(path, "cited");
  }
  run.links.forEach(drawLink);
  drawSelection();
  labelEntries();
  drawNames();
  labels.forEach(paintLabel);
  canvas.dispatchEvent(new Event("drawn"));
}
