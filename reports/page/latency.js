// Plots the latency of every operation against the time of its invocation, over the faults. The plot
// always shows the whole run, so it is painted only when its width or the colours change. A frame
// marks the range that the diagram shows. Times are in microseconds, and sizes in pixels.

const plot = $("latency");
const STRIP = 14, PLOT_HEIGHT = 170, PLOT_MARGIN = 6;
// The results differ in shape as well as in colour. Later ones are painted over earlier ones, and
// failures come first, because clients provoke most of them on purpose.
const SHAPES = { failed: "m0,-2 l2,2 l-2,2 l-2,-2 z", ok: "m-1.5,-1.5 h3 v3 h-3 z", unknown: "m0,-4 l4,7 h-8 z" };
const operations = run.lanes.flatMap((lane) =>
  // An operation may take no virtual time, which a logarithmic axis cannot show.
  lane.operations.map(([from, until, result]) => ({ from, until, result, lane, latency: Math.max(until - from, 1) })));
const strips = faultStrips();
// What the last `drawLatency` has painted, as { x, y, operation }.
let points = [];

const plotX = (time) => LEFT + clamp(time / run.end, 0, 1) * (width - LEFT - PLOT_MARGIN);
const plotTime = (px) => clamp((px - LEFT) / (width - LEFT - PLOT_MARGIN), 0, 1) * run.end;

// Returns the round times of the run, at least 100 pixels apart.
function ticks() {
  const least = (run.end * 100) / (width - LEFT);
  const step = [1, 2, 5, 10].map((n) => n * 10 ** Math.floor(Math.log10(least))).find((size) => size >= least);
  return Array.from({ length: Math.floor(run.end / step) + 1 }, (_, tick) => tick * step);
}

// Returns the rows above the plot: one for each kind of fault, one for servers that are down, and
// one each for the longest write gap and the expired sessions.
function faultStrips() {
  const begun = run.faults
    .filter((fault) => fault.kind)
    .map((fault) => ({ ...fault, text: `${run.lanes[fault.lane].name}: ${fault.lines[0].text}` }));
  const kinds = [...new Set(begun.map((it) => it.kind))];
  const rows = kinds.map((name) => ({ name, ink: "fault", intervals: begun.filter((it) => it.kind === name) }));
  // A server that is down from the start is a spare.
  const outages = run.lanes.flatMap((lane) => lane.spans
    .filter(([state, { from }]) => (state === "down" || state === "halted") && from > 0)
    .map(([state, span]) => ({ ...span, text: `${lane.name} is ${state}` })));
  const effects = [
    { name: "server down", ink: "dim", intervals: outages },
    { name: "write gap", ink: "cited", intervals: run.gaps },
    { name: "expiry", ink: "cited", intervals: run.expiries },
  ];
  return [...rows, ...effects.filter((row) => row.intervals.length)];
}

// Returns one point for each result and square of two pixels, so that the cost of painting and of
// hovering depends on the size of the plot. Unlike sampling, this keeps every outlier.
function distinctPoints(plotY) {
  const cells = new Map();
  for (const operation of operations) {
    const point = { x: plotX(operation.from), y: plotY(operation.latency), operation };
    cells.set(`${point.x >> 1} ${point.y >> 1} ${operation.result}`, point);
  }
  return [...cells.values()];
}

function drawLatency() {
  const top = strips.length * STRIP + PLOT_MARGIN;
  const bottom = top + PLOT_HEIGHT;
  const ratio = window.devicePixelRatio || 1;
  Object.assign(plot, { width: width * ratio, height: (bottom + AXIS) * ratio });
  plot.style.height = `${bottom + AXIS}px`;
  const pen = plot.getContext("2d");
  pen.scale(ratio, ratio);
  Object.assign(pen, { font: FONT, textBaseline: "middle" });
  const paint = (path, name, globalAlpha = 1) => {
    Object.assign(pen, { fillStyle: colour(name), globalAlpha });
    pen.fill(new Path2D(path));
  };
  const caption = (text, left, middle, textAlign) => {
    Object.assign(pen, { fillStyle: colour("dim"), globalAlpha: 1, textAlign });
    pen.fillText(text, left, middle);
  };
  const bands = (intervals, y, h) =>
    intervals.map(({ from, until }) => rectangle(plotX(from), y, Math.max(plotX(until) - plotX(from), 2), h)).join(" ");
  const rule = (y) => paint(bands([{ from: 0, until: run.end }], Math.round(y), 1), "rule");

  // The axis spans whole powers of ten.
  const low = Math.floor(Math.log10(operations.reduce((min, it) => Math.min(min, it.latency), Infinity)));
  const high = Math.floor(Math.log10(operations.reduce((max, it) => Math.max(max, it.latency), 1))) + 1;
  const plotY = (latency) => bottom - ((Math.log10(latency) - low) / (high - low)) * (PLOT_HEIGHT - PLOT_MARGIN);
  for (let power = low; power <= high; power++) {
    rule(plotY(10 ** power));
    caption(formatDuration(10 ** power), LEFT - GAP, plotY(10 ** power), "right");
  }
  for (const time of ticks()) {
    const text = formatTime(time);
    paint(rectangle(Math.round(plotX(time)), top, 1, PLOT_HEIGHT + PADDING), "rule");
    caption(text, Math.min(plotX(time), width - pen.measureText(text).width / 2), bottom + STRIP, "center");
  }
  strips.forEach(({ name, ink, intervals }, row) => {
    const middle = (row + 0.5) * STRIP;
    rule(middle);
    caption(name, LEFT - GAP, middle, "right");
    paint(bands(intervals, middle - 3, 7), ink, 0.8);
    // The shades of different kinds add up, and must not hide the points.
    paint(bands(intervals, top, PLOT_HEIGHT), ink, Math.min(0.12, 0.6 / strips.length));
  });
  points = distinctPoints(plotY);
  for (const [result, shape] of Object.entries(SHAPES)) {
    const path = new Path2D(shape);
    Object.assign(pen, { fillStyle: colour(`${result}-point`), globalAlpha: 0.85 });
    for (const point of points.filter((it) => it.operation.result === result)) {
      pen.translate(point.x, point.y);
      pen.fill(path);
      pen.translate(-point.x, -point.y);
    }
  }
  for (const { until } of run.marks) paint(rectangle(plotX(until) - 0.5, top, 1, PLOT_HEIGHT), "cited");
}

function frameView() {
  const [left, right] = view.map(scale.time).map(plotX);
  Object.assign($("frame").style, { left: `${left}px`, width: `${right - left}px`, bottom: `${AXIS}px` });
}

// Returns the faults or the operation under the pointer, as intervals with a text.
function pointedAt({ offsetX, offsetY }) {
  const strip = strips[Math.floor(offsetY / STRIP)];
  if (strip) return strip.intervals.filter((it) => plotX(it.from) - PADDING <= offsetX && offsetX <= plotX(it.until) + PADDING);
  const distance = (point) => Math.hypot(point.x - offsetX, point.y - offsetY);
  const near = points.filter((point) => distance(point) < GAP).sort((a, b) => distance(a) - distance(b));
  return near.slice(0, 1).map(({ operation: { from, until, lane, result, latency } }) =>
    ({ from, until, text: `${lane.name}: ${result} after ${formatDuration(latency)}` }));
}

// A run without operations has no plot.
if (plot) {
  let brush = null;
  plot.addEventListener("pointerdown", (event) => {
    brush = { from: event.offsetX, moved: false };
    plot.setPointerCapture(event.pointerId);
  });
  plot.addEventListener("pointermove", (event) => {
    if (!brush) {
      plot.title = pointedAt(event).map((it) => it.text).join("\n");
      return;
    }
    brush.moved ||= Math.abs(brush.from - event.offsetX) > 3;
    const ends = [brush.from, event.offsetX].map(plotTime).map(scale.position);
    if (brush.moved) show(Math.min(...ends), Math.max(...ends));
  });
  plot.addEventListener("pointerup", (event) => {
    if (!brush) return;
    const [target] = pointedAt(event);
    if (brush.moved) fit(view);
    else if (target) fitAround(target);
    brush = null;
  });
  plot.addEventListener("pointercancel", () => (brush = null));
  canvas.addEventListener("drawn", () => {
    if (plot.dataset.width !== String(width)) drawLatency();
    plot.dataset.width = width;
    frameView();
  });
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", drawLatency);
}
