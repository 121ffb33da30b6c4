// How many runs there are: by status, over time, and by version.

import { withQuery } from "./address.js"
import { h } from "./dom.js"
import { brief, clock, short, stateName } from "./words.js"

const statuses = ["completed", "faulted", "dead", "cancelled", "unfinished", "unknown"]

/** @typedef {{from: number, to: number, every: number}} Periods in ms */

/**
 * Divides a time range into 30 to 90 periods of a round length.
 * @param {number} from
 * @param {number} to
 * @returns {Periods}
 */
export function periodsOf(from, to) {
  const least = (to - from) / 90
  const every = [1, 2, 5, 10, 20, 60, 120, 360, 720].map(n => n * 60e3).find(n => n >= least) ?? Math.ceil(least / 86400e3) * 86400e3
  to = Math.ceil(to / every) * every
  return { from: Math.min(Math.floor(from / every) * every, to - 30 * every), to, every }
}

/**
 * @param {Count[]} counts
 * @param {string} [status] comma-separated statuses to count; all if omitted
 */
export const total = (counts, status) => counts.reduce((sum, n) => sum + (!status || status.split(",").includes(n.status) ? n.runs : 0), 0)

/**
 * Draws one tile per status, which shows the run count and filters by that status.
 * @param {Count[] | undefined} counts undefined while loading
 * @param {string} chosen
 */
export const tiles = (counts, chosen) => h("div", { class: "tiles", role: "group", "aria-label": "Runs by status" }, ["", ...statuses].map(status =>
  (status !== "unknown" || total(counts ?? [], status) > 0) &&
  h("a", { href: withQuery({ status, after: "" }), "data-status": status || "all", "aria-current": chosen.split(",").includes(status) && "true" },
    h("span", { class: status && `status ${status}` }, stateName(status) || "all"), h("b", null, counts ? short(total(counts, status)) : "…"))))

/**
 * Draws one bar per period, which links to that period's runs.
 * @param {Count[]} counts
 * @param {Periods} periods
 * @param {string} chosen the selected status
 * @param {Gap[]} gaps
 */
export function chart(counts, { from, to, every }, chosen, gaps) {
  /** @type {Count[][]} */
  const bars = Array.from({ length: (to - from) / every }, () => [])
  for (const n of counts) if (total([n], chosen)) bars[(Date.parse(n.from ?? "") - from) / every]?.push(n)
  const most = Math.max(...bars.map(bar => total(bar)))
  /** @param {number} i */
  const start = i => new Date(from + i * every).toISOString()
  /** @param {number} i */
  const minute = i => clock(start(i)).replace(/:00$/, "")
  return h("figure", { class: "chart" },
    h("figcaption", null, `Runs that started in each ${every === 60e3 ? "minute" : brief(every)}: ${most ? `up to ${short(most)}` : "none"}`),
    h("ol", null, bars.map((bar, i) => {
      const parts = statuses.filter(status => total(bar, status))
      const gap = gaps.some(g => Date.parse(g.from) < from + (i + 1) * every && Date.parse(g.until) >= from + i * every)
      const title = `${minute(i)}: ${[...parts.map(status => `${total(bar, status)} ${status}`), ...(gap ? ["history has a gap"] : [])].join(", ") || "none"}`
      return h("li", { class: gap && "gap", title }, parts.length > 0 &&
        h("a", { href: withQuery({ since: start(i), until: start(i + 1), period: "", after: "" }), "aria-label": title, tabindex: -1 },
          parts.map(status => h("i", { class: status, style: { height: `${100 * total(bar, status) / most}%` } }))))
    })),
    h("p", { "aria-hidden": "true" }, [0, bars.length / 2, bars.length].map(i => h("span", null, minute(i)))))
}

/**
 * Draws the counts of unfinished runs per definition. Several definitions may share a version number.
 * @param {Count[]} counts
 */
export function versions(counts) {
  const all = counts.filter(n => n.version)
  return all.length > 0 && h("p", { class: "chips versions" }, "Unfinished, by version", all.slice(0, 20).map(n => {
    const { namespace, flow, version, definition = "" } = n
    const shared = all.some(other => other !== n && other.flow === flow && other.version === version)
    return h("a", { href: `#runs?${new URLSearchParams({ flow: `${namespace}/${flow}`, definition, status: "unfinished" })}` },
      `${flow} ${version}${shared ? ` (${definition.slice(0, 6)})` : ""}: `, h("b", null, short(n.runs)))
  }), all.length > 20 && `and ${all.length - 20} more`)
}
