// Describes why an unfinished run is waiting, in the same words as "sidestep runs".

import { h } from "./dom.js"

/** @type {Record<string, string>} */
export const reasons = {
  turn: "its turn", step: "the call to end", retry: "its next attempt", delay: "its time", pause: "the step to resume",
  removed: "its removed flow to return", limit: "a limit",
  answer: "a late answer", join: "its join", "dead-letter": "a redrive", cancelled: "nothing: cancelled",
}

/** @param {Run} run */
const leavesStepOut = run => run.step === "a removed step" && ["turn", "retry", "pause"].includes(run.reason)

/** @param {Run} run */
export const waitsFor = run => (leavesStepOut(run) ? "its time to go on without the step"
  : run.tasks && run.reason === "answer" ? "an answer or an event" : run.missing?.join(", ") || reasons[run.reason] || run.reason) +
  (run.tasks ? ` at ${run.tasks.length > 1 ? "tasks" : "task"} ${run.tasks.join(", ")}` : "") + (run.because ? `: ${run.because}` : "")

/**
 * @param {{id: string, source?: string, entry?: string}} run
 */
export const cancelButton = ({ id, source, entry }) => h("button", {
  type: "button", class: "plain", "data-do": "cancel", "data-id": id, "data-source": source, "data-entry": entry,
  "aria-label": `Cancel ${id}`,
}, "Cancel ...")
