// Handles the mouse and fingers on the diagram.

// A pointer hits a line or a dot within this many pixels.
const REACH = 4;
// The characters of an event that a tooltip shows.
const TOOLTIP_CHARS_MAX = 240;

const contains = (box, point) => overlaps(box, { ...point, w: 0, h: 0 });

// Returns the element of `candidates` with the least `distance`, if that is at most `max`.
function findClosest(candidates, distance, max = Infinity) {
  let closest;
  for (const candidate of candidates) {
    const own = distance(candidate);
    if (own <= max) [closest, max] = [candidate, own];
  }
  return closest;
}

function measureDistance(point, { start, end }) {
  const [dx, dy] = [end.x - start.x, end.y - start.y];
  const part = clamp(((point.x - start.x) * dx + (point.y - start.y) * dy) / (dx * dx + dy * dy || 1), 0, 1);
  return Math.hypot(start.x + part * dx - point.x, start.y + part * dy - point.y);
}

function findInLabels(point) {
  const label = labels.find((box) => contains(box, point))
    ?? labels.find(({ dot }) => dot && Math.hypot(dot.x - point.x, dot.y - point.y) <= REACH);
  return label?.lines[clamp(Math.floor((point.y - label.y) / ROW), 0, label.lines.length - 1)].entry;
}

// If the verdict cites both the request and the response of a mark, the nearer one is hit.
function findInMarks(point) {
  const mark = findClosest(run.marks.filter((each) => contains(markBox(each), point)), (each) => markBox(each).w);
  if (!mark) return undefined;
  const cited = mark.lines.filter((line) => line.number);
  return findClosest(cited.length ? cited : mark.lines, (line) => Math.abs(x(run.entries[line.entry].time) - point.x)).entry;
}

const findLane = (point) => lanes.find((lane) => Math.abs(lane.y - point.y) <= lane.bar / 2 + 2 * REACH);

function findOnLane(point, reach) {
  const lane = findLane(point);
  const hit = findClosest(drawn.filter(([, y]) => y === lane?.y), ([at]) => Math.abs(at - point.x), reach);
  return hit?.[2];
}

function findInArrows(point) {
  const distance = ([, , index]) => Math.min(...arrowsOf(run.entries[index]).map((arrow) => measureDistance(point, arrow)));
  return findClosest(drawn, distance, REACH)?.[2];
}

function findInOperations(point) {
  const covering = findLane(point)?.operations.filter(([from, until]) => x(from) <= point.x && point.x <= x(until));
  return findClosest(covering ?? [], ([from, until]) => until - from)?.[3];
}

// Returns the index of the event at a point, or `undefined`. The uppermost shapes are tried first.
function findEntryAt(point) {
  if (point.x < LEFT) return undefined;
  return findInLabels(point) ?? findInMarks(point) ?? findOnLane(point, REACH) ?? findInOperations(point)
    ?? findInArrows(point) ?? findOnLane(point, 2 * REACH);
}

// Moves the view as little as necessary to contain a time, because a click on a long operation or on
// a label can select an event beyond the edge.
function include(time) {
  const position = scale.position(time);
  const margin = (view[1] - view[0]) / 20;
  const by = isInView(time) ? 0 : position - clamp(position, view[0] + margin, view[1] - margin);
  show(view[0] + by, view[1] + by);
}

let drag = null;
canvas.addEventListener("wheel", (event) => {
  const isSideways = Math.abs(event.deltaX) > Math.abs(event.deltaY);
  if (event.offsetX < LEFT && !isSideways) return;
  event.preventDefault();
  if (isSideways || event.shiftKey) move((isSideways ? event.deltaX : event.deltaY) / (width - LEFT));
  else if (event.deltaY) zoom(event.deltaY > 0 ? 1.25 : 0.8, positionAt(event.offsetX));
}, { passive: false });
canvas.addEventListener("pointerdown", (event) => {
  if (event.button !== 0 || !event.isPrimary) return;
  drag = { from: event.offsetX, view, moved: false };
  canvas.setPointerCapture(event.pointerId);
});
canvas.addEventListener("pointermove", (event) => {
  if (!event.isPrimary) return;
  if (drag) {
    const by = ((drag.from - event.offsetX) / (width - LEFT)) * (drag.view[1] - drag.view[0]);
    drag.moved ||= Math.abs(drag.from - event.offsetX) > 3;
    if (drag.moved) show(drag.view[0] + by, drag.view[1] + by);
    return;
  }
  const entry = run.entries[findEntryAt({ x: event.offsetX, y: event.offsetY })];
  const text = entry ? describe(entry) : "";
  canvas.title = text.length > TOOLTIP_CHARS_MAX ? `${text.slice(0, TOOLTIP_CHARS_MAX)}…` : text;
  canvas.style.cursor = entry ? "pointer" : "";
});
canvas.addEventListener("pointerup", (event) => {
  const isClick = drag && !drag.moved;
  drag = null;
  const index = isClick ? findEntryAt({ x: event.offsetX, y: event.offsetY }) : undefined;
  if (index === undefined) return;
  setSelection(index);
  include(run.entries[index].time);
});
// The browser cancels the pointer when a finger begins to scroll the page.
canvas.addEventListener("pointercancel", () => (drag = null));
