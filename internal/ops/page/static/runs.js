// The unfinished runs. The command "sidestep runs" says the same.

import { h } from "./dom.js"
import { age, clock, lastName, since } from "./words.js"

/** @type {Record<string, string>} */
const reasons = {
  turn: "its turn", step: "the call to end", retry: "its next attempt", delay: "its time", pause: "the step to resume",
  removed: "its removed flow to return",
  answer: "a late answer", join: "its join", "dead-letter": "a redrive", cancelled: "nothing: cancelled",
}

/** @param {Run} run */
const leavesStepOut = run => run.step === "a removed step" && ["turn", "retry", "pause"].includes(run.reason)

/** @param {Run} run */
const waitsFor = run => (leavesStepOut(run) ? "its time to go on without the step"
  : run.tasks && run.reason === "answer" ? "an answer or an event" : run.missing?.join(", ") || reasons[run.reason] || run.reason) +
  (run.tasks ? ` at ${run.tasks.length > 1 ? "tasks" : "task"} ${run.tasks.join(", ")}` : "") + (run.because ? `: ${run.because}` : "")

/**
 * The fields that choose among runs; what is chosen is in the address.
 * @param {URLSearchParams} query
 * @param {Flow[]} flows
 */
export function filters(query, flows) {
  const own = query.get("flow") || query.get("channel") || ""
  const step = query.get("subscription")
  return h("div", { class: "acts", role: "group", "aria-label": "Which runs" },
    h("select", { "data-look": "flow", "aria-label": "Flow" }, h("option", { value: "" }, "All flows"),
      [...new Set(flows.map(flow => flow.name))].sort().map(name => h("option", { value: name, selected: name === own }, name))),
    h("select", { "data-look": "reason", "aria-label": "What it waits for" }, h("option", { value: "" }, "Waiting for anything"),
      Object.entries(reasons).map(([value, text]) => h("option", { value, selected: value === query.get("reason") }, text))),
    step && h("a", { href: "#runs" }, query.has("task") ? `Not only those at ${query.get("task")}` : "Not only those of one step"))
}

/**
 * @param {{id: string, source?: string, entry?: string}} run
 */
export const cancelButton = ({ id, source, entry }) => h("button", {
  type: "button", class: "plain", "data-do": "cancel", "data-id": id, "data-source": source, "data-entry": entry,
  "aria-label": `Cancel ${id}`,
}, "Cancel ...")

/** @param {Run[]} runs */
export const list = runs => h("ul", { class: "events runs" }, runs.map(run => h("li", { "data-key": run.cursor },
  h("a", { href: `#event?${new URLSearchParams({ id: run.id, source: run.source })}`, title: `from ${run.source}` }, run.id),
  h("span", { class: "about" }, `${run.step} of ${lastName(run.flow || run.channel)}`),
  h("span", null, waitsFor(run)),
  h("time", { class: "about", datetime: run.since }, `for ${age(since(run.since))}`, run.until && `, until ${clock(run.until)}`),
  run.reason !== "cancelled" && cancelButton(run))))
