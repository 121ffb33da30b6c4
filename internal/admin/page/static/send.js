// A dialog that posts an event to a flow and shows the response. It lives outside the re-rendered view, so that
// a refresh does not discard what the user has typed.

import { command } from "./api.js"
import { h, show } from "./dom.js"

const waitSeconds = 30
const shownBytes = 64 << 10

/**
 * @param {string} text lines of "name: value"
 * @returns {Record<string, string>}
 */
function headersOf(text) {
  /** @type {Record<string, string>} */
  const headers = { "ce-specversion": "1.0", "ce-id": Math.random().toString(36).slice(2, 12), Prefer: `wait=${waitSeconds}` }
  for (const line of text.split("\n").filter(line => line.trim())) {
    const [, name, value] = /^\s*([a-z0-9]+)\s*:\s*(.*?)\s*$/.exec(line) ?? []
    if (!name) throw new Error(`“${line}” is no attribute: want name: value, with a name of lower-case letters and digits`)
    if (name === "datacontenttype") headers["content-type"] = value
    else headers[`ce-${name}`] = encodeURIComponent(value)
  }
  return headers
}

/**
 * Reads the beginning of a body as text.
 * @param {Response} response
 */
async function beginning(response) {
  if (!response.body) return ""
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
  let text = ""
  while (text.length <= shownBytes) {
    const { done, value } = await reader.read()
    if (done) return text
    text += value
  }
  await reader.cancel()
  return `${text.slice(0, shownBytes)} …`
}

/**
 * Describes a response for the user.
 * @param {Response} response
 * @param {number} took in milliseconds
 */
async function outcome(response, took) {
  const text = await beginning(response), after = `after ${Math.round(took)} ms`
  const type = response.headers.get("content-type") ?? ""
  if (response.status === 200) {
    const attributes = [...response.headers].filter(([name]) => name.startsWith("ce-"))
      .map(([name, value]) => `${name.slice(3)}: ${decodeURIComponent(value)}`)
    const readable = !text.includes("\ufffd")
    return [h("p", null, `Answered ${after}.`), h("pre", null, attributes.join("\n")),
      text && (readable ? h("pre", { tabindex: 0, "aria-label": "Data of the answer" }, text) : h("p", null, `Its data is ${type || "no text"}.`))]
  }
  if (response.status === 204) return [h("p", null, `Done ${after}, without an answer.`)]
  if (response.status === 202) return [h("p", null, response.headers.has("location") ? "Accepted, and not answered yet." : `Accepted. ${text}`)]
  const said = type.includes("json") ? JSON.parse(text) : { error: text }
  return said.detail
    ? [h("p", null, `Failed at ${said.detail}.`), said.stepAnswer && h("pre", null, said.stepAnswer)]
    : [h("p", null, `Refused: ${said.error}`)]
}

/**
 * @param {string} channel "namespace/name"
 * @param {string} example the initial text of the attributes field
 */
function open(channel, example) {
  const attributes = /** @type {HTMLTextAreaElement} */ (h("textarea", { rows: 4, spellcheck: "false", name: "attributes" }, example))
  const data = /** @type {HTMLTextAreaElement} */ (h("textarea", { rows: 5, spellcheck: "false", name: "data" }, '{"hello": "world"}'))
  const send = /** @type {HTMLButtonElement} */ (h("button", { type: "button", name: "send" }, "Send"))
  const close = h("button", { type: "button", class: "plain" }, "Close")
  const result = h("div", { role: "status" })
  const dialog = /** @type {HTMLDialogElement} */ (h("dialog", { class: "send", "aria-label": "Send an event" },
    h("h2", null, "Send an event"), h("label", null, "Attributes", attributes), h("label", null, "Data", data),
    h("p", { class: "acts" }, send, close), result))
  const closed = new AbortController()
  send.addEventListener("click", async () => {
    send.disabled = true
    show(result, h("p", null, `Waiting for the answer, ${waitSeconds} s at most …`))
    try {
      const headers = headersOf(attributes.value), began = performance.now()
      const response = await command("send", { channel }, { headers, body: data.value, signal: closed.signal })
      show(result, await outcome(response, performance.now() - began), response.ok || response.status === 502 ? h("p", { class: "hint" }, `The event that was sent has the id ${decodeURIComponent(headers["ce-id"])}.`) : null)
    } catch (error) {
      show(result, h("p", null, String(error)))
    }
    send.disabled = false
  })
  close.addEventListener("click", () => dialog.close())
  dialog.addEventListener("close", () => { closed.abort(); dialog.remove() })
  dialog.addEventListener("keydown", event => event.stopPropagation()) // typing must not trigger the page's keyboard shortcuts
  document.body.append(dialog)
  dialog.showModal()
}

/**
 * A button that opens the dialog.
 * @param {string} channel "namespace/name"
 * @param {Record<string, string>} example attributes of an event that the channel takes
 */
export function sendButton(channel, example) {
  const lines = Object.entries({ ...example, datacontenttype: "application/json" })
    .filter(([name]) => name !== "specversion" && name !== "id").map(([name, value]) => `${name}: ${value}`)
  return h("button", { type: "button", "data-send": channel, "data-example": lines.join("\n") }, "Send from here")
}

document.addEventListener("click", event => {
  const from = event.target instanceof Element && event.target.closest("[data-send]")
  if (from instanceof HTMLElement) open(from.dataset.send ?? "", from.dataset.example ?? "")
})
