// The panel next to a run's diagram. It shows the selected task's attempts, or the run's input and output.

import { datum } from "./data.js"
import { h } from "./dom.js"
import { failed, hopsOf, isCall } from "./fate.js"
import { brief, clock, count, times } from "./words.js"

/** For a task with many attempts, how many to show from the start, from the end, and of the failures in between. */
const most = 20

/**
 * @param {Way} way
 * @param {string} task "" for none
 * @param {boolean} payloads whether payloads may be shown
 */
export function panel(way, task, payloads) {
  const { run } = way
  const hint = !run?.hasData ? "No data is kept: the flow asks for that with history: {data: true}." : !payloads && "Its data is not shown: --show-payloads allows it."
  return h("div", { role: "group", tabindex: 0, class: `panel${task ? " chosen" : ""}`, "aria-label": task || "The run" },
    h("header", null, h("h2", null, task || "The run"), task && h("button", { type: "button", class: "plain", "data-do": "task", "data-task": task }, "Close")),
    task ? attempts(way, task) : [
      h("p", { class: "about" }, `Choose a ${run?.kind === "Workflow" ? "task" : "step"} to see its attempts.`), datum("Input", run?.input), datum("Output", run?.output),
    ],
    hint && h("p", { class: "hint" }, hint))
}

/**
 * @param {Way} way
 * @param {string} task
 */
function attempts(way, task) {
  const hops = hopsOf(way)
  const own = hops.filter(hop => hop.task === task)
  const begun = hops.flatMap(hop => hop.began ?? []).reduce((sum, one) => sum + (one.task === task ? one.times : 0), 0)
  const calls = own.filter(isCall)
  const shown = new Set([...own.slice(0, most), ...own.filter(failed).slice(-most), ...own.slice(-most)])
  const said = calls.length ? count(calls.length, "call") + (way.cut ? " or more" : "") : begun ? `It began ${times(begun)}` : own.length ? "No call" : "The run has not come here"
  return [
    h("p", { class: "about" }, said, calls.length > 1 && ", the latest first", shown.size < own.length ? "; the first, the last and failed ones are shown." : "."),
    h("ol", { class: "attempts" }, own.filter(hop => shown.has(hop)).map(hop => attempt(hop, calls.indexOf(hop) + 1)).reverse()),
  ]
}

/**
 * @param {Hop} hop
 * @param {number} number the position among the task's calls, or 0 if the hop is not a call
 */
function attempt(hop, number) {
  const bad = (failed(hop) && !hop.abandoned) || hop.ending === "faulted" || hop.ending === "dead"
  const outcome = hop.ending ?? (hop.underWay ? "under way" : hop.abandoned ? "cut off" : hop.why || `answered ${hop.status}`)
  return h("li", null,
    h("p", null, h("b", { class: `status ${bad ? "faulted" : number && !hop.underWay && !hop.abandoned ? "completed" : "unfinished"}` }, number > 0 && `${number}. `, outcome),
      h("span", { class: "about" }, clock(hop.start), number > 0 && ` · ${brief(hop.tookNs / 1e6)}`)),
    h("p", { class: "about" }, [hop.dest, !hop.underWay && hop.queuedNs && `queued ${brief(hop.queuedNs / 1e6)}`,
      hop.coldStartNs && `waited ${brief(hop.coldStartNs / 1e6)} for a pod`,
      hop.due && `until ${clock(hop.due)}`, hop.pauseNs && `next attempt after ${brief(hop.pauseNs / 1e6)}`].filter(Boolean).join(", ")),
    hop.answer && !hop.output && h("q", null, hop.answer.trim()), datum("Input", hop.input), datum("Output", hop.output))
}
