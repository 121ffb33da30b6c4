// Describes how far back history goes and where it has gaps, in the same words as the CLI.

import { h } from "./dom.js"
import { clock, count, size } from "./words.js"

/** @param {string} text */
const sentence = text => `${text[0].toUpperCase()}${text.slice(1)}.`

/** @param {string} text */
export const warning = text => h("p", { class: "warning", role: "status" }, sentence(text))

/**
 * Returns warnings about history that is missing in a time range.
 * @param {Reach | undefined} reach
 */
export function warnings(reach, from = -Infinity, to = Infinity) {
  if (reach?.away) return [warning(`${reach.away}. Flows go on; finished runs are not shown until it is back`)]
  const gaps = (reach?.gaps ?? []).filter(g => Date.parse(g.until) >= from && Date.parse(g.from) <= to)
  return [
    ...gaps.slice(0, 3).map(g => `the history of ${g.flow ?? "all flows"} has a gap ${Date.parse(g.from) > 0 ? `from ${clock(g.from)} to` : "before"} ${clock(g.until)}${g.reason ? `: ${g.reason}` : ""}`),
    ...(gaps.length > 3 ? [`history has ${count(gaps.length - 3, "earlier gap")}`] : []),
  ].map(warning)
}

/** @param {Reach | undefined} reach */
export const extent = reach => reach && !reach.away && h("p", { class: "hint reach" }, reach.off ? sentence(reach.off) : [
  reach.oldest ? `History reaches back to ${clock(reach.oldest)}, and takes ${size(reach.bytes)} of ${size(reach.maxBytes)}. ` : "History has no run yet. ",
  reach.trimmed && `That cap has deleted runs that started up to ${clock(reach.trimmed)}. `,
  "Workflows have history by default, and other flows if they set it.",
])
