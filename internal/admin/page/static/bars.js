// Small charts of the last minute, and of the last hour.

import { h } from "./dom.js"
import { short } from "./words.js"

/**
 * Draws one bar per number, with the newest on the right. The chart is hidden from screen readers,
 * because the figures next to it give the same information.
 * @param {number[]} of
 * @param {number} width
 * @param {number} height
 */
export function bars(of, width, height) {
  const most = Math.max(...of, 1)
  const each = width / Math.max(1, of.length)
  return h("svg", { class: "bars", width, height, viewBox: `0 0 ${width} ${height}`, "aria-hidden": "true" }, of.map((n, i) => {
    const tall = n ? Math.max(1.5, (n / most) * height) : 1
    return h("rect", { x: (i * each).toFixed(1), y: (height - tall).toFixed(1), width: (each - 1.5).toFixed(1), height: tall.toFixed(1), rx: 1, class: n ? null : "none" })
  }))
}

/**
 * Draws a step's activity in the last hour, with one bar per minute.
 * @param {Hour} hour
 */
export const hourly = hour => h("ul", { class: "hour", "aria-label": "The last hour" },
  [chart("Calls", "a minute", hour.calls), chart("Failed", "a minute", hour.failed, "failed"), chart("Waiting", "", hour.lag, "lag")])

/**
 * @param {string} name
 * @param {string} unit
 * @param {number[]} of one value per minute; -1 if unknown
 * @param {string} [kind]
 */
function chart(name, unit, of, kind = "") {
  const most = Math.max(...of, 0)
  const now = of.findLast(n => n >= 0) ?? 0
  const said = most ? `${short(most)} ${unit} at most`.replace("  ", " ") + (unit ? "" : `, ${short(now)} now`) : "none"
  return h("li", null, h("b", null, name), " ", h("span", null, said),
    h("svg", { class: `bars ${kind}`, viewBox: "0 0 240 30", preserveAspectRatio: "none", "aria-hidden": "true" },
      of.map((n, i) => n > 0 && h("rect", { x: i * 4, y: 30 - Math.max(2, (n / most) * 30), width: 3, height: Math.max(2, (n / most) * 30) })),
      h("path", { class: "ground", d: "M0 30H240" })))
}

/**
 * Adds several series element by element.
 * @param {number[][]} of
 */
export const sums = of => of.reduce((/** @type {number[]} */ all, some) => some.map((n, i) => n + (all[i] ?? 0)).concat(all.slice(some.length)), [])
