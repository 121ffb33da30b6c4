// The list of recent events, each with a miniature timeline, and its filters.

import { h, heads } from "./dom.js"
import { ended, failed, hopsOf, isCall } from "./fate.js"
import { kind, scale } from "./timeline.js"
import { brief, clock, lastName, local, percent, size, stateName, ways as travels } from "./words.js"

/**
 * Whether a failed attempt was retried. A workflow may instead catch the failure and take another path.
 * @param {Hop} hop
 * @param {Hop[]} hops
 * @param {number} i the index of hop in hops
 */
const isRetried = (hop, hops, i) => failed(hop) && !hop.abandoned && (!hop.task || hops.slice(i + 1).some(later => later.task === hop.task && isCall(later)))

/**
 * @param {Way} way
 * @param {Hop[]} hops the event's hops
 */
const worst = (way, hops) => {
  const states = new Set(way.now?.map(now => now.state))
  if (states.has("cancelled")) return "cancelled"
  if (states.has("faulted")) return "faulted"
  if (states.size === 1 && states.has("done") && hops.some(hop => hop.ending === "redriven" && hop.leg === "dead-letter")) return "retried"
  if (states.has("dead") && !states.has("waiting")) return "dead"
  if (states.has("dropped")) return "dropped"
  if (states.has("dead") || hops.some(hop => hop.leg === "dead-letter") || failed(hops[hops.length - 1])) return states.has("waiting") ? "waiting" : "failed"
  if (states.has("under way")) return "under way"
  return hops.some((hop, i) => isRetried(hop, hops, i)) ? "retried" : hops.some(hop => hop.slow || hop.coldStartNs) ? "slow" : states.has("waiting") ? "waiting" : "fine"
}

/** @param {Hop} hop */
export const addressOf = hop => `#event?${new URLSearchParams({ id: hop.runId ?? hop.id, source: hop.runSource ?? hop.source })}`

/**
 * Draws the filter controls of the event list. Their state is kept in the URL.
 * @param {URLSearchParams} query
 * @param {Flow[]} flows
 */
export function filters(query, flows) {
  const own = query.get("flow") || query.get("channel") || ""
  const names = [...new Set(flows.map(flow => flow.name))].sort()
  const before = query.get("before")
  const step = query.get("subscription")
  return h("div", { class: "acts", role: "group", "aria-label": "Which events" },
    h("button", { type: "button", "data-do": "troubled", "aria-pressed": String(query.has("troubled")) }, "Failed or slow"),
    h("select", { "data-look": "flow", "aria-label": "Flow" }, h("option", { value: "" }, "All flows"),
      names.map(name => h("option", { value: name, selected: name === own }, name))),
    h("label", null, "Before ", h("input", { type: "datetime-local", step: 1, "data-look": "before", value: before ? local(before) : "" })),
    step && h("a", { href: "#events" }, `Not only those of ${lastName(step)}`))
}

/** What the colours of the list mean. */
export const legend = () => h("ul", { class: "legend", "aria-label": "What the colours mean" },
  [["stored", travels.stored], ["direct", `${travels.direct}, or ${travels.pod}`], ["failed", "failed"], ["dead", "dead letter"]].map(([how, text]) =>
    h("li", null, h("i", { class: `swatch ${how}` }), text)))

/**
 * @param {Way[]} ways
 * @param {Step[]} steps
 * @returns {HTMLElement}
 */
export function list(ways, steps) {
  const flows = new Map(steps.map(s => [s.channel, s.flow || s.channel]))
  return h("ul", { class: "events" }, heads("Came", "Id", "Flow", "Type and source", "Timeline", "State", "Took"), ways.map(way => {
    const hops = hopsOf(way)
    const first = hops[0]
    const total = Math.max(...hops.map(ended)) - Date.parse(first.start)
    const state = worst(way, hops)
    const { at } = scale(hops)
    return h("li", { "data-key": `${first.source} ${first.id} ${first.start} ${first.channel}` },
      h("a", { href: addressOf(first), class: `event ${state.replace(" ", "-")}` },
        h("time", { datetime: first.start }, clock(first.start)),
        h("b", { title: first.runId ?? first.id }, first.runId ?? first.id),
        h("span", { class: "in" }, lastName(flows.get(`${first.namespace}/${first.channel}`) ?? first.channel)),
        h("span", { class: "about" }, `${first.type} from ${first.source}`),
        h("span", { class: "track", "aria-hidden": "true" }, hops.slice(0, 60).map(hop => {
          const from = at(Date.parse(hop.start))
          return h("i", { class: `bar ${kind(hop)}`, style: { left: `${from}%`, width: `${Math.max(1.5, at(ended(hop)) - from)}%` } })
        })),
        h("span", { class: "state" }, stateName(state === "fine" ? way.now?.[0]?.state ?? "" : state)),
        h("span", { class: "took" }, brief(total))))
  }))
}

/**
 * Describes which events the dispatcher still remembers.
 * @param {Seen} seen
 */
export function memory(seen) {
  if (!seen.maxBytes) return seen.events?.length ? "" : "Recent calls are not remembered: config-sidestep has that as history.maxBytes."
  const share = seen.sample ? ` and ${percent(seen.sample, 1)} of the others` : ""
  return `Remembered are all events since ${clock(seen.since)}, and of earlier ones those that failed or were slow${share}: ` +
    `${size(seen.bytes)} of ${size(seen.maxBytes)} of memory.`
}
