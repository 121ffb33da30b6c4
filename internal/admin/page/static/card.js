// Draws the card of one flow, either collapsed to a line or expanded with the selected step's details.

import { bars, hourly } from "./bars.js"
import { h } from "./dom.js"
import { state, waiting } from "./flows.js"
import { draw, travels } from "./graph.js"
import { postTo } from "./post.js"
import { shadow } from "./shadow.js"
import { waits } from "./waits.js"
import { age, brief, count, lastName, percent, place, rateOf, since } from "./words.js"
import { allRuns } from "./workflow.js"

/**
 * Extra data that is loaded only for the selected step.
 * @typedef {{subscription: string, hour?: Hour, shadows: Shadow[], joins: Join[]}} More
 */

/**
 * @param {Flow} flow
 * @param {{width: number, chosen: string, more: More, opened: boolean, full: boolean, posting: boolean, cluster: string, tasks: boolean}} how
 *   full forces the expanded view, posting shows how to post an event, and tasks shows the workflow diagram
 */
export function card(flow, how) {
  const busiest = flow.steps.reduce((a, b) => (b.rate > a.rate ? b : a))
  const lag = flow.steps.reduce((sum, s) => sum + waiting(s), 0)
  const key = flow.kind + flow.name
  const chosen = flow.steps.find(s => s.subscription && s.subscription === how.chosen)
  const name = lastName(flow.name)
  const { backend, movesTo } = flow.steps.find(s => s.movesTo) ?? flow.steps[0]
  const whole = how.full || how.opened
  const workflow = flow.steps.find(s => s.workflow)?.subscription
  const notReady = flow.steps.find(s => s.notReady)?.notReady
  const { stream } = flow.steps[0]
  const isSource = flow.kind === "SidestepSource"
  const refused = flow.steps.find(s => s.editRefused)?.editRefused
  return h("section", { class: `flow level${flow.level}${whole ? "" : " line"}`, "data-key": key, "aria-label": `${flow.kind} ${flow.name}` },
    h("header", null,
      h("h2", null, how.full ? name : h("button", { type: "button", "data-do": "open", "data-flow": key, "aria-expanded": String(how.opened) }, name)),
      h("span", { class: "about" }, `${workflow ? "Workflow" : flow.kind} in ${flow.namespace}`, backend && `, backend ${backend}`, movesTo && h("span", { class: "warn" }, `, moving to ${movesTo}`)),
      whole && !isSource && h("button", { type: "button", class: "plain", "data-do": "post", "data-flow": key, "aria-expanded": String(how.posting) }, "Send an event"),
      !whole && h("span", { class: "dots", "aria-hidden": "true" }, flow.steps.slice(0, 12).map(s => h("i", { class: `level${state(s).level}` }))),
      isSource ? h("span", { class: "numbers" }, stream?.lag === undefined ? "lag unknown" : `${count(stream.records ?? 0, "record")} read, lag ${stream.lag}`) : h("span", { class: "numbers" },
        lag > 0 && h("span", null, count(lag, "waits", "wait")),
        busiest.rate > 0 && bars(busiest.recent, 84, 20),
        (busiest.rate > 0 || !lag) && h("span", null, busiest.rate ? rateOf(busiest) : "quiet"))),
    notReady && h("p", { class: "condition", "data-key": "not ready" }, h("strong", null, "Not ready: "), notReady),
    stream?.problem && h("p", { class: "condition", "data-key": "waits" }, h("strong", null, `Waits (${stream.problem.reason}): `), stream.problem.message),
    stream?.warning && h("p", { class: "condition", "data-key": "warning" }, h("strong", null, "Warning: "), stream.warning),
    refused && h("p", { class: "condition", "data-key": "refused" }, h("strong", null, "An edit is not in effect: "), refused),
    whole && how.posting && postTo(flow, how.cluster),
    whole && draw(flow, how.width, how.chosen),
    whole && chosen && details(flow, chosen, how.more),
    whole && workflow && h("div", { class: "tasks", "data-key": "tasks" },
      h("button", { type: "button", class: "plain", "data-do": "tasks", "data-workflow": workflow, "aria-expanded": String(how.tasks) }, how.tasks ? "Hide the tasks" : "Show the tasks"),
      how.tasks && allRuns(workflow, how.width)))
}

/**
 * @param {Flow} flow
 * @param {BusyStep} s
 * @param {More} more
 */
function details(flow, s, more) {
  const own = more.subscription === s.subscription
  /** @type {[string, string][]} */
  const rows = [
    ["address", s.destination ?? ""],
    ["is the flow", s.callsFlow ?? ""],
    ["gets", s.filter ? `events with ${s.filter}` : flow.kind === "Broker" && s.destination ? "all events" : ""],
    ["calls", s.calls ? `${rateOf(s)}, ${brief(s.took)} each` : "none in the last minute"],
    ["failed", s.failed ? `${percent(s.failed, s.calls)}: ${s.lastFailure || "the last one did not"}` : ""],
    ["came", travels(s)],
    ["shares a pod", s.inPod ? `${s.pod}, with ${others(flow, s)}` : ""],
    ["stand-in", s.standIn ?? ""],
    ["lag", s.lag ? count(s.lag, "event") + (s.oldest ? `, the oldest for ${age(since(s.oldest))}` : "") : ""],
    ["waiting", s.waiting ? `${count(s.waiting, "event")} for the next attempt` : ""],
    ["in a circle", s.circle ? `of ${s.circle}: have a step answer with another type, or narrow a filter` : ""],
    ["cannot receive", s.problem ?? ""],
    ["answers go to", s.reply ? place(s.reply) : ""],
    ["dead letters", s.deadLetterSink ? `go to ${place(s.deadLetterSink)}` : "stay in the store"],
    ["order", s.perKey ? "the events of each key, one after the other" : ""],
  ]
  const steps = flow.steps.filter(o => o.subscription)
  const allPaused = steps.every(o => o.paused)
  const choice = new URLSearchParams({ subscription: s.subscription ?? "" })
  return h("div", { class: "details", "data-key": s.subscription },
    h("h3", null, s.name),
    own && more.hour && hourly(more.hour),
    h("dl", null, rows.filter(([, value]) => value).map(([name, value]) => h("div", null, h("dt", null, name), h("dd", null, value)))),
    (s.servers ?? []).map(of => h("section", { class: "running", "data-key": `pods ${of.target}` }, h("h4", null, of.target ? `Pods of ${of.target}` : "Its pods"),
      (of.warning || of.byUrl || !of.pods) && h("p", { class: "hint" }, of.warning || (of.byUrl ? `It is called by its URL: ${of.byUrl}.` : "None is ready.")),
      h("ul", null, (of.pods ?? []).map(p => h("li", { "data-key": p.name },
        `${p.name}: ${p.calls} under way, ${p.rate.toFixed(1)}/s`, p.leftOut && `; left out, as ${p.leftOut}`))))),
    s.attempts.length > 0 && h("section", { class: "running", "data-key": "running" }, h("h4", null, "It works on"),
      h("ul", null, s.attempts.slice(0, 10).map(one => h("li", { "data-key": `${one.source} ${one.id}` },
        h("a", { href: `#event?${new URLSearchParams({ id: one.id, source: one.source })}` }, one.id), ` for ${age(since(one.since))}`,
        one.attempt > 1 && `, attempt ${one.attempt}`, one.until && `; its timeout ends in ${age(-since(one.until))}`))),
      s.attempts.length > 10 && h("p", { class: "hint" }, `and ${s.attempts.length - 10} more`)),
    own && more.joins.map(waits),
    own && more.shadows.map(shadow),
    h("p", { class: "acts" },
      h("button", {
        type: "button", class: s.paused ? "main" : null, "data-do": "hold", "data-what": s.paused ? "resume" : "pause",
        "data-channel": s.channel, "data-step": s.subscription,
      }, s.paused ? "Resume" : "Pause"),
      s.waiting > 0 && !s.paused && !s.perKey && h("button", { type: "button", "data-do": "hold", "data-what": "try-now", "data-channel": s.channel, "data-step": s.subscription },
        `Try ${count(s.waiting, "event")} now`),
      steps.length > 1 && flow.kind !== "Channel" && h("button", { type: "button", "data-do": "hold", "data-what": allPaused ? "resume" : "pause", "data-flow": flow.name },
        `${allPaused ? "Resume" : "Pause"} all ${steps.length} steps`),
      h("a", { href: `#events?${choice}` }, "Its last events"),
      waiting(s) + (s.later ?? 0) > 0 && h("a", { href: `#runs?${choice}` }, "Its waiting runs"),
      s.deadLetters > 0 && h("a", { href: `#dead?${choice}` }, count(s.deadLetters, "dead letter"))))
}

/**
 * Returns the names of the other steps that run in the same pod as s.
 * @param {Flow} flow
 * @param {BusyStep} s
 */
const others = (flow, s) => flow.steps.filter(o => o !== s && o.inPod && o.pod === s.pod).map(o => o.name).join(", ") || "steps of other flows"
