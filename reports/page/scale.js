// The time scale of the diagram. Bugs happen in milliseconds between idle seconds, so a stretch of
// time gets its width from its events rather than from its duration, as in Porcupine.
"use strict";

// Events that are closer than this, in microseconds, belong to one step of a server.
const SIMULTANEOUS = 5;

// Returns the number of elements of a sorted list that are at most `value`.
function countUpTo(sorted, value) {
  let low = 0, high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle] <= value) low = middle + 1;
    else high = middle;
  }
  return low;
}

// Evaluates the piecewise linear function that maps each element of `from` to that of `to`.
function interpolate(from, to, value) {
  const next = Math.max(1, Math.min(countUpTo(from, value), from.length - 1));
  const part = (value - from[next - 1]) / (from[next] - from[next - 1]);
  return to[next - 1] + part * (to[next] - to[next - 1]);
}

// Returns the width of the time between two events, in steps. A long gap has space for its duration.
const gapWidth = (duration) => Math.min(1, duration / SIMULTANEOUS) + Math.log10(1 + duration / 1e4);

// Maps times to positions, and back. `levels` are lists of times, the most important first. The events
// between two more important ones share less width than they would need, so that routine traffic does
// not crowd out an election. Zooming in separates them.
function makeScale(levels) {
  const levelOf = new Map();
  levels.forEach((times, level) => times.forEach((time) => levelOf.has(time) || levelOf.set(time, level)));
  const times = Float64Array.from(levelOf.keys()).sort();
  const widths = times.map((time, index) => (index ? gapWidth(time - times[index - 1]) : 0));
  for (let level = levels.length - 2; level >= 0; level--) {
    let start = 0;
    for (let end = 1; end < times.length; end++) {
      if (levelOf.get(times[end]) > level) continue;
      const stretch = widths.subarray(start + 1, end + 1);
      const needed = stretch.reduce((sum, width) => sum + width);
      const granted = Math.min(needed, Math.max(Math.sqrt(needed), gapWidth(times[end] - times[start])));
      stretch.forEach((width, index) => (stretch[index] = (width * granted) / needed));
      start = end;
    }
  }
  let sum = 0;
  const positions = widths.map((width) => (sum += width));
  return {
    position: (time) => interpolate(times, positions, time),
    time: (position) => interpolate(positions, times, position),
    timesBetween: (from, until) => times.subarray(countUpTo(times, from), countUpTo(times, until)),
  };
}
