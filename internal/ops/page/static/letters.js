// Dead letters: which there are, why, and what to do with them.

import { h } from "./dom.js"
import { ageOf, reason } from "./fate.js"
import { clock, count, lastName, place, size } from "./words.js"

/** @param {DeadLetter} l */
export const keyOf = l => [l.subscription, l.source, l.id, l.time].join(" ")

/**
 * @param {DeadLetter[]} letters
 * @param {Set<string>} picked
 * @param {boolean} payloads may be shown
 */
export function list(letters, picked, payloads) {
  return h("ul", { class: "letters" }, letters.map(l => {
    const key = keyOf(l)
    return h("li", { "data-key": key },
      h("input", { type: "checkbox", "data-do": "pick", "data-letter": key, checked: picked.has(key), "aria-label": `Choose ${l.id}` }),
      h("details", { "data-letter": key },
        h("summary", null,
          h("b", { title: l.runId ?? l.id }, l.runId ?? l.id),
          h("span", { class: "why" }, reason(l)),
          h("span", { class: "about" }, l.task ? `${l.step} · ${l.task}` : `${l.step || place(l.destination)} · ${l.type}`),
          h("time", { datetime: l.time }, `${ageOf(l)} ago`)),
        details(l, payloads)))
  }))
}

/**
 * @param {DeadLetter} l
 * @param {boolean} payloads
 */
function details(l, payloads) {
  /** @type {[string, string][]} */
  const rows = [
    ["failed", `${clock(l.time)}, after ${count(l.attempts, "attempt")}`],
    ["at", (l.step || place(l.destination)) + (l.answered ? `, whose answer ${place(l.destination)} did not take` : "")],
    ["task", l.task ?? ""],
    ["because", reason(l)],
    ["answer", (l.answer ?? "").trim()],
    ["channel", lastName(l.channel)],
    ["id", l.runId ? l.id : ""],
    ["source", l.source],
    // What Knative adds to dead letters says the same as the lines above.
    ...Object.entries(l.attributes ?? {}).filter(([name]) => !/^(id|source|type|sidesteptask|knativeerror.*)$/.test(name)),
    ["data", l.bytes === undefined ? "" : `${size(l.bytes)} ${l.contentType ?? ""}`],
  ]
  return h("div", { class: "letter" },
    h("dl", null, rows.filter(([, value]) => value).map(([name, value]) => h("div", null, h("dt", null, name), h("dd", null, value)))),
    l.dataError && h("p", null, `The data cannot be read: ${l.dataError}`),
    payloads ? l.data && payload(l) : h("p", { class: "hint" }, "Payloads are not shown: --show-payloads allows it."),
    h("p", null, h("a", { href: `#event?${new URLSearchParams({ id: l.id, source: l.source })}` }, "See its way")))
}

/** @param {DeadLetter} l */
function payload(l) {
  const bytes = Uint8Array.from(atob(l.data ?? ""), c => c.charCodeAt(0))
  let text = "It is no text."
  try {
    // The last character may have been cut.
    text = new TextDecoder("utf-8", { fatal: true }).decode(bytes, { stream: true })
  } catch { /* said above */ }
  return h("pre", { tabindex: 0, "aria-label": "Payload" }, text, bytes.length < (l.bytes ?? 0) ? "\n..." : "")
}
