// Shows a flow's URL, and a curl command that posts an event to it.

import { h } from "./dom.js"
import { sendButton } from "./send.js"
import { isHub } from "./words.js"

/** @param {Flow} flow */
const entrance = flow => flow.steps.find(isHub) ?? flow.steps[0]

/** @param {string} text */
const quote = text => `'${text.replaceAll("'", "'\\''")}'`

/**
 * Returns an example event for a flow. For a Broker, it matches the first Trigger's filter.
 * @param {Flow} flow
 */
function example(flow) {
  /** @type {Record<string, string>} */
  const attributes = { specversion: "1.0", id: "1", source: "/me", type: "hello" }
  for (const one of (flow.steps.find(s => s.filter)?.filter ?? "").split(", ")) {
    const [, name, value] = /^([a-z0-9]+)=([^*]+)$/.exec(one) ?? []
    if (name) attributes[name] = value
  }
  return attributes
}

/** The most recently copied command, and until when its button shows "Copied". */
const copied = { command: "", until: 0 }

/**
 * @param {Flow} flow
 * @param {string} cluster "" if the flows run in a local process
 */
export function postTo(flow, cluster) {
  const { url, channel } = entrance(flow)
  if (!url) return h("p", { class: "post" }, "The dispatcher does not say at which address: it is an older one.")
  const headers = Object.entries(example(flow)).map(([name, value]) => `-H ${quote(`ce-${name}: ${value}`)}`)
  const command = `curl -i ${quote(url)} \\\n  ${headers.join(" ")} \\\n  -H 'content-type: application/json' -d '{"hello": "world"}'`
  const label = command === copied.command && Date.now() < copied.until ? "Copied" : "Copy"
  return h("div", { class: "post", "data-key": "post" },
    h("p", null, "Its events are posted to ", h("code", null, url), cluster ? ", from within the cluster." : "."),
    h("pre", { tabindex: 0, "aria-label": "Command" }, command),
    h("p", { class: "acts" }, h("button", { type: "button", "data-do": "copy" }, label), sendButton(channel, example(flow)),
      h("span", { class: "hint" }, "202 says that the event is stored, and will be delivered.")))
}

/**
 * Copies the command beside a button.
 * @param {HTMLElement} from
 */
export async function copy(from) {
  const text = from.closest(".post")?.querySelector("pre")
  if (!text) return
  getSelection()?.selectAllChildren(text)
  // navigator.clipboard exists only on localhost and over HTTPS.
  if (navigator.clipboard) await navigator.clipboard.writeText(text.textContent ?? "").catch(() => document.execCommand("copy"))
  else document.execCommand("copy")
  Object.assign(copied, { command: text.textContent, until: Date.now() + 3000 })
  from.textContent = "Copied"
}
