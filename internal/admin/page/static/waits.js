// Lists the events that wait in a join or for a late answer, like "sidestep joins list".

import { h } from "./dom.js"
import { age, count, since } from "./words.js"

/**
 * @param {Wait} wait
 * @param {boolean} missing
 */
const names = (wait, missing) => wait.parts.filter(p => (p.outcome === "missing") === missing)
  .map(p => (missing || p.outcome === "arrived" ? p.name : `${p.name} (${p.outcome})`)).join(", ")

/** @param {Wait} wait */
const left = wait => age(Math.max(0, -since(wait.until)))

/**
 * @param {Join} join
 * @param {Wait} wait
 */
const release = (join, wait) => h("button", {
  type: "button", class: "plain", "data-do": "hold", "data-what": "joins/release", "data-step": join.subscription, "data-keys": wait.key,
  "aria-label": `Go on without the rest of ${wait.id}`,
}, "Go on without")

/** @param {Join} join */
function heading(join) {
  if (join.unknown) return "No dispatcher knows its waiting events just now"
  if (join.parts) return `${count(join.keys, "key waits", "keys wait")} in its join`
  return count(join.keys, "event waits for its late answer", "events wait for their late answers")
}

/** @param {Join} join */
export function waits(join) {
  const listed = join.waits ?? []
  const then = join.continues ? "what has come goes on" : "what has come is a dead letter"
  return h("section", { class: "running", "data-key": "waits" },
    h("h4", null, heading(join)),
    !!join.answersWithinNs && h("p", null, `It may post an answer to its link for ${age(join.answersWithinNs / 1e6)}.`),
    join.parts && h("p", null, `It joins ${join.parts.join(", ")}${join.by ? ` by ${join.by}` : ""}. After ${age((join.withinNs ?? 0) / 1e6)} ${then}.`),
    listed.length > 0 && h("ul", null, listed.map(wait => h("li", { "data-key": wait.key },
      h("b", null, wait.runId ?? wait.id),
      wait.late ? ` waits for ${names(wait, true)} for ${left(wait)} more ` : ` has ${names(wait, false)}, and waits for ${names(wait, true)} for ${left(wait)} more `,
      release(join, wait)))),
    join.keys > listed.length && h("p", { class: "hint" }, `and ${join.keys - listed.length} more`))
}
