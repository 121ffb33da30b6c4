// The list of dead letters, with their failure reasons and actions.

import { block, decoded } from "./data.js"
import { h, heads } from "./dom.js"
import { ageOf, reason } from "./fate.js"
import { clock, count, lastName, place, size } from "./words.js"

/** @param {DeadLetter} l */
export const keyOf = l => [l.subscription, l.source, l.id, l.time].join(" ")

/**
 * @param {DeadLetter[]} letters
 * @param {Set<string>} picked
 * @param {boolean} payloads whether payloads may be shown
 */
export function list(letters, picked, payloads) {
  return h("ul", { class: "letters" }, heads("Id", "Reason", "Step", "Failed"), letters.map(l => {
    const key = keyOf(l)
    return h("li", { "data-key": key },
      h("input", { type: "checkbox", "data-do": "pick", "data-letter": key, checked: picked.has(key), "aria-label": `Choose ${l.id}` }),
      h("details", { "data-letter": key },
        h("summary", null,
          h("b", { title: l.runId ?? l.id }, l.runId ?? l.id),
          h("span", { class: "why" }, reason(l)),
          h("span", { class: "about" }, l.task ? `${l.step} · ${l.task}` : `${l.answered && l.cause === "not-joined" ? "the join" : l.step || place(l.destination)} · ${l.type}`),
          h("time", { datetime: l.time }, `${ageOf(l)} ago`)),
        details(l, payloads)))
  }))
}

/**
 * @param {DeadLetter} l
 * @param {boolean} payloads
 */
function details(l, payloads) {
  const at = (l.step || place(l.destination)) + (l.answered ? `, whose answer ${place(l.destination)} did not take` : "");
  /** @type {[string, string][]} */
  const rows = [
    ["failed", `${clock(l.time)}, after ${count(l.attempts, "attempt")}`],
    ["at", l.answered && l.cause === "not-joined" ? "the join" : at],
    ["task", l.task ?? ""],
    ["because", reason(l)],
    ["answer", (l.answer ?? "").trim()],
    ["channel", lastName(l.channel)],
    ["id", l.runId ? l.id : ""],
    ["source", l.source],
    // Omit the attributes that repeat the rows above, such as Knative's error attributes.
    ...Object.entries(l.attributes ?? {}).filter(([name]) => !/^(id|source|type|sidesteptask|knativeerror.*)$/.test(name) && !(l.state && name.startsWith("sidestep"))),
    ["data", l.bytes === undefined || l.state ? "" : `${size(l.bytes)} ${l.contentType ?? ""}`],
  ]
  return h("div", { class: "letter" },
    h("dl", null, rows.filter(([, value]) => value).map(([name, value]) => h("div", null, h("dt", null, name), h("dd", null, value)))),
    l.dataError && h("p", null, `The data cannot be read: ${l.dataError}`),
    payloads ? l.data && payload(l) : h("p", { class: "hint" }, "Payloads are not shown: --show-payloads allows it."),
    h("p", null, h("a", { href: `#event?${new URLSearchParams({ id: l.runId ?? l.id, source: l.runSource ?? l.source })}` }, "See its way")))
}

/**
 * Draws a dead letter's data. For a workflow run it shows the failed task's input, not the serialized run.
 * @param {DeadLetter} l
 */
function payload(l) {
  const { state } = l
  if (state?.error) return h("p", null, `The data cannot be read: ${state.error}`)
  if (state) return h("div", { class: "data" }, block(`Input of ${l.task || "the run"}`, state.input, state.cut ? "not whole" : ""), state.context !== "{}" && block("$context", state.context))
  const { length, text } = decoded(l.data ?? "")
  return h("pre", { tabindex: 0, "aria-label": "Payload" }, text, length < (l.bytes ?? 0) ? "\n..." : "")
}

/** @param {string} [letter] the dead letter's key; if omitted, the button applies to the current selection */
export const newestButton = letter => h("button", {
  type: "button", "data-do": "redrive", "data-letter": letter, "data-newest": "true", title: "As sidestep dead redrive --newest: it goes on at the task of the same name",
}, "Send again by the newest definition")

/**
 * Draws the data that a run failed on, and the buttons to redrive it.
 * @param {DeadLetter} l
 */
export const remedy = l => h("section", { class: "remedy", "data-key": keyOf(l) }, l.data && payload(l),
  h("p", { class: "acts" }, h("button", { type: "button", class: "main", "data-do": "redrive", "data-letter": keyOf(l), "data-skip": l.stepRemoved && "true" },
    l.stepRemoved ? "Send on without the removed step" : "Send again"), l.task && newestButton(keyOf(l))))
