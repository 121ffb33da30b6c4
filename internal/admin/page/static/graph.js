// Draws a flow as a graph: its entrance, its steps in order, and how events reach each step.
// If the steps do not fit side by side, they are stacked vertically.

import { atWork, openWaits, state } from "./flows.js"
import { h } from "./dom.js"
import { brief, isHub, percent, place, rateOf, ways } from "./words.js"

/**
 * @typedef {object} Spot a step with its place in the drawing
 * @property {BusyStep} step
 * @property {Spot | null} from
 * @property {number} column
 * @property {number} row
 * @property {number} line the spot's index in drawing order
 * @property {number} indent the number of forks on the path to this step
 * @property {string} next the reply destination, if it is outside this flow
 */

const gap = { x: 50, y: 18 }
const box = { least: 150, most: 240, height: 60 }
const door = 26 // space for the flow's entrance, in px

/**
 * @param {Flow} flow
 * @returns {Spot[]}
 */
function spots(flow) {
  /** @type {Map<string, BusyStep[]>} */
  const byChannel = group(flow.steps)
  const hub = flow.steps.find(isHub)
  /** @param {BusyStep} s */
  const after = s => (s === hub ? flow.steps.filter(t => t.kind === "Broker" && !isHub(t)) : byChannel.get(s.reply ?? "") ?? [])
  const reached = new Set(flow.steps.flatMap(s => (s === hub ? [] : after(s))))
  const first = hub ? [hub] : flow.steps.filter(s => !reached.has(s))
  /** @type {Spot[]} */
  const all = []
  const seen = new Set()
  let rows = 0
  /**
   * @param {BusyStep[]} steps
   * @param {Spot | null} from
   */
  const put = (steps, from) => {
    const fresh = steps.filter(s => !seen.has(s))
    fresh.forEach((step, i) => {
      seen.add(step)
      const spot = {
        step, from, column: from ? from.column + 1 : 0, row: i === 0 && from ? from.row : rows, line: all.length,
        indent: (from?.indent ?? 0) + (fresh.length > 1 ? 1 : 0), next: "",
      }
      rows = Math.max(rows, spot.row + 1)
      all.push(spot)
      const next = after(step)
      if (next.some(s => !seen.has(s))) put(next, spot)
      else if (step.reply) spot.next = step.reply
    })
  }
  put(first, null)
  put(flow.steps, null) // any remaining steps form a cycle
  return all
}

/** @param {BusyStep[]} steps */
function group(steps) {
  const groups = new Map()
  for (const s of steps) groups.set(s.channel, [...(groups.get(s.channel) ?? []), s])
  return groups
}

/**
 * How most events came to a step in the last minute.
 * @param {BusyStep} s
 */
function travel(s) {
  if (!s.calls) return "idle"
  if (s.inPod * 2 > s.calls) return "pod"
  return s.direct * 2 > s.calls ? "direct" : "stored"
}

/** @param {BusyStep} s */
export function travels(s) {
  const stored = Math.max(0, s.calls - s.direct - s.inPod)
  return [
    s.direct ? `${percent(s.direct, s.calls)} ${ways.direct}` : "",
    s.inPod ? `${percent(s.inPod, s.calls)} ${ways.pod}` : "",
    stored ? `${percent(stored, s.calls)} ${ways.stored}` : "",
  ].filter(Boolean).join(", ")
}

/**
 * @param {Flow} flow
 * @param {number} width the available width
 * @param {string} chosen subscription of the step whose details are shown
 */
export function draw(flow, width, chosen) {
  const all = spots(flow)
  const columns = Math.max(...all.map(s => s.column)) + 1
  const each = Math.min(box.most, (width - door - columns * gap.x) / columns)
  const wide = each >= box.least
  const at = /** @param {Spot} s */ s => wide
    ? { x: door + gap.x / 2 + s.column * (each + gap.x), y: s.row * (box.height + gap.y), w: each }
    : { x: 4 + s.indent * 22, y: door + s.line * (box.height + gap.y + 6), w: width - 8 - s.indent * 22 }
  const places = all.map(at)
  const height = Math.max(...places.map(p => p.y)) + box.height + 2
  /** @type {HTMLElement[]} */
  const bands = []
  const lines = all.flatMap((spot, i) => {
    const to = places[i]
    const from = spot.from && places[spot.from.line]
    const hands = !spot.step.destination && all.some(s => s.from === spot && s.step.calls > 0) // the step only forwards events
    const how = hands ? "stored" : travel(spot.step)
    const together = spot.from && how === "pod" && spot.from.step.pod === spot.step.pod && spot.from.step.inPod > 0
    if (from && together) {
      bands.push(h("rect", {
        class: "band", rx: 14, x: Math.min(from.x, to.x) - 7, y: Math.min(from.y, to.y) - 6,
        width: Math.max(from.x + from.w, to.x + to.w) - Math.min(from.x, to.x) + 14,
        height: Math.abs(from.y - to.y) + box.height + 12,
      }))
    }
    const line = wide ? across(from, to) : down(from, to)
    return [
      h("path", { class: `way ${how}`, d: line }),
      h("path", { class: `tip ${how}`, d: tip(from, to, wide) }),
      spot.step.rate > 0 && h("path", { class: "spark", d: line, pathLength: 100 }),
    ]
  })
  const entrance = wide ? { cx: 7, cy: box.height / 2 } : { cx: 18, cy: 7 }
  return h("div", { class: wide ? "graph" : "graph tall", style: { height: `${height}px` } },
    h("svg", { width, height, "aria-hidden": "true" }, bands, lines, h("circle", { ...entrance, r: 5, class: "door" })),
    h("ol", { "aria-label": "Steps" }, all.map((spot, i) => h("li", {
      "data-key": spot.step.subscription || spot.step.channel,
      style: { left: `${places[i].x}px`, top: `${places[i].y}px`, width: `${places[i].w}px`, height: `${box.height}px` },
    }, node(flow, spot, chosen)))))
}

/**
 * @param {{x: number, y: number, w: number} | null} from null for the flow's entrance
 * @param {{x: number, y: number, w: number}} to
 */
function across(from, to) {
  const middle = box.height / 2
  const x = from ? from.x + from.w : 12
  const y = (from?.y ?? 0) + middle
  const end = to.y + middle
  if (y === end) return `M${x} ${y}H${to.x - 1}`
  const turn = to.x - gap.x / 2
  return `M${x} ${y}H${turn - 8}Q${turn} ${y} ${turn} ${y + 8}V${end - 8}Q${turn} ${end} ${turn + 8} ${end}H${to.x - 1}`
}

/**
 * @param {{x: number, y: number, w: number} | null} from null for the flow's entrance
 * @param {{x: number, y: number, w: number}} to
 */
function down(from, to) {
  const left = from?.x ?? 4
  const x = left + 14
  const y = from ? from.y + box.height : 12
  if (left === to.x) return `M${x} ${y}V${to.y - 1}`
  const end = to.y + box.height / 2
  return `M${x} ${y}V${end - 8}Q${x} ${end} ${x + 8} ${end}H${to.x - 1}`
}

/**
 * The tip of the arrow to a step.
 * @param {{x: number, y: number, w: number} | null} from null for the flow's entrance
 * @param {{x: number, y: number, w: number}} to
 * @param {boolean} wide
 */
function tip(from, to, wide) {
  const above = !wide && (from?.x ?? 4) === to.x
  return above ? `M${to.x + 9} ${to.y - 8}h10l-5 7z` : `M${to.x - 8} ${to.y + box.height / 2 - 5}v10l7 -5z`
}

/**
 * @param {Flow} flow
 * @param {Spot} spot
 * @param {string} chosen
 */
function node(flow, spot, chosen) {
  const s = spot.step
  if (!s.subscription) return h("p", { class: "box none" }, h("b", null, "no step"), h("span", null, "events that come are dropped"))
  const { level, note } = state(s)
  const busy = s.calls ? `${rateOf(s)} · ${brief(s.took)}` : s.callsFlow ? "a flow" : openWaits(s) ? "" : s.destination || s.workflow ? "quiet" : flow.kind === "Broker" ? "whose filter it fits" : ""
  const wants = s.filter ?? ""
  const next = spot.next && !(flow.kind === "Broker") ? `then ${place(spot.next)}` : ""
  return h("button", {
    type: "button", class: `box level${level}${s.paused ? " paused" : ""}`, "data-do": "choose", "data-step": s.subscription,
    "aria-expanded": String(chosen === s.subscription), title: [s.destination, wants].filter(Boolean).join("\n") || null,
  }, h("b", null, s.name), h("span", null, [wants, atWork(s) || busy, next].filter(Boolean).join(" · ")), note && h("em", null, note))
}
