// Draws a workflow diagram. workflow.js supplies the annotations for each task.

import { h } from "./dom.js"
import { layOut, rows } from "./layout.js"
import { directives } from "./outline.js"

/** @typedef {import("./outline.js").TaskNode} TaskNode */
/** @typedef {import("./layout.js").Point} Point */

/**
 * The annotations shown on a task's box.
 * @typedef {object} Told
 * @property {boolean} lit whether any run reached the task
 * @property {Level} level
 * @property {string[]} facts
 * @property {string} [badge] describes the runs currently at the task
 * @property {string} [link] URL of the list of runs at the task
 * @property {string} [error]
 * @property {boolean} [chosen] whether the task is selected; undefined if it is not selectable
 */

const second = 16 // the height of a second line
const errorHeight = 56

/**
 * Whether a task gets a taller box. Tasks that do I/O have more details to show.
 * @param {TaskNode} node
 */
const isLarge = node => !node.lists.length && !["set", "switch", "raise", "wait"].includes(node.task.kind)

/**
 * @param {TaskNode[]} top
 * @param {number} room
 * @param {(task: Task) => Told} tell
 * @param {Set<string>} lit the IDs of the lines to highlight
 */
export function picture(top, room, tell, lit) {
  const { width, height, middle, ends, boxes, frames, lines, labels } = layOut(top, room, node => {
    const listed = node.lists.length ? 0 : directives(node.task).length
    return rows.first + (isLarge(node) ? second : 0) + (tell(node.task).error ? errorHeight : 0) + (listed && listed * rows.directive + 2)
  })
  const drawn = lines.toSorted((a, b) => +lit.has(a.name) - +lit.has(b.name)).flatMap(({ name, points, tip, aside }) => {
    const how = lit.has(name) ? "direct" : "idle"
    const corners = cornersOf(points)
    return [
      h("path", { class: `way ${how}${aside ? " aside" : ""}`, "data-line": name, d: rounded(corners, tip ? 6 : 0) }),
      tip && h("path", { class: `tip ${how}`, d: tipOf(corners) }),
    ]
  })
  return h("div", { class: "picture", tabindex: width > room ? 0 : null }, h("div", { class: "graph", style: { width: `${width}px`, height: `${height}px` } },
    h("svg", { width, height, "aria-hidden": "true" },
      frames.map(f => h("rect", { class: "frame", rx: 10, x: f.x, y: f.y, width: f.w, height: f.h })), drawn,
      h("circle", { class: "door", cx: middle, cy: 7, r: 5 }), ends && h("circle", { class: "door last", cx: middle, cy: height - 7, r: 5 })),
    labels.map(({ at, text }) => h("small", { "aria-hidden": "true", style: { left: `${at[0]}px`, top: `${at[1]}px` } }, text)),
    h("ol", { "aria-label": "Tasks" }, boxes.map(({ node, x, y, w, h: tall }) => h("li", {
      "data-key": node.task.path, style: { left: `${x}px`, top: `${y}px`, width: `${w}px`, height: `${tall}px` },
    }, box(node, tell(node.task)))))))
}

/**
 * @param {TaskNode} node
 * @param {Told} told
 */
function box(node, { lit, level, facts, badge, link, error, chosen }) {
  const { task, lists } = node
  const jumps = directives(task)
  const kind = [
    (task.conditional ? "if, " : "") + (task.calls ?? task.kind), task.competes && "first wins", task.retries && "retries", task.parallel && `${task.parallel} at once`,
    ...(lists.length ? jumps.map(({ name, then }) => `${name} → ${then}`) : []),
  ]
  const about = (level ? [...facts, ...kind] : [...kind, ...facts]).filter(Boolean) // most important first, since the rest may be cut off
  return h(link ? "a" : chosen === undefined ? "div" : "button", {
    ...(chosen !== undefined && { type: "button", "data-do": "task", "aria-expanded": String(chosen) }),
    class: `box task level${level}${isLarge(node) ? " large" : ""}${lists.length ? " head" : ""}${lit ? " lit" : ""}${badge ? " has-runs" : ""}`,
    href: link, "data-task": task.path, title: [task.path, about.join(" · "), error].filter(Boolean).join("\n"),
  },
  h("p", null, h("b", null, task.name), h("span", null, about.map((text, i) => h("i", null, i > 0 && " · ", text)))),
  badge && h("em", null, badge),
  error && h("q", null, error),
  !lists.length && jumps.map(({ name, then }) => h("span", { class: "directive" }, h("span", null, name), h("span", null, `→ ${then}`))))
}

/**
 * Reduces a line to its endpoints and corners.
 * @param {Point[]} points
 */
function cornersOf(points) {
  const apart = points.filter(([x, y], i) => i === 0 || x !== points[i - 1][0] || y !== points[i - 1][1])
  return apart.filter((_, i) => i === 0 || i + 1 === apart.length || (apart[i - 1][0] !== apart[i + 1][0] && apart[i - 1][1] !== apart[i + 1][1]))
}

/**
 * Returns the point at distance far along a segment, but no further than its midpoint.
 * @param {Point} from
 * @param {Point} to
 * @param {number} far
 * @returns {Point}
 */
function towards([x, y], [toX, toY], far) {
  const part = Math.min(0.5, far / Math.hypot(toX - x, toY - y))
  return [x + (toX - x) * part, y + (toY - y) * part]
}

/**
 * @param {Point[]} corners
 * @param {number} short how much to shorten the line to make space for the arrowhead
 */
function rounded(corners, short) {
  const last = corners.length - 1
  const turns = corners.slice(1, last).map((at, i) => `L${towards(at, corners[i], 9)}Q${at} ${towards(at, corners[i + 2], 9)}`)
  return `M${corners[0]}${turns.join("")}L${towards(corners[last], corners[last - 1], short)}`
}

/** @param {Point[]} corners */
function tipOf(corners) {
  const [[fromX, fromY], [x, y]] = corners.slice(-2)
  const [dx, dy] = [Math.sign(x - fromX), Math.sign(y - fromY)]
  return `M${x - dx},${y - dy}l${-7 * dx - 4.5 * dy},${-7 * dy - 4.5 * dx}l${9 * dy},${9 * dx}z`
}
