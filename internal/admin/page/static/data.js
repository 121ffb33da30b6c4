// The data of runs and dead letters, as text.

import { h } from "./dom.js"
import { size } from "./words.js"

/**
 * Indents JSON without parsing its values, which would round large numbers. Other text stays as it is.
 * @param {string} text
 */
function indented(text) {
  try {
    JSON.parse(text)
  } catch {
    return text
  }
  let depth = 0
  const line = () => "\n" + "  ".repeat(Math.min(depth, 20))
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|\s+/g, token => {
    const [opens, closes] = [token === "{" || token === "[", token === "}" || token === "]"]
    depth += +opens - +closes
    return opens || token === "," ? token + line() : closes ? line() + token : token === ":" ? ": " : token.trim()
  })
}

/** @param {string} base64 */
export function decoded(base64) {
  const bytes = Uint8Array.from(atob(base64), c => c.charCodeAt(0))
  try {
    return { length: bytes.length, text: new TextDecoder("utf-8", { fatal: true }).decode(bytes, { stream: true }) } // tolerate a truncated last character
  } catch {
    return { length: bytes.length, text: "It is no text." }
  }
}

/**
 * @param {string} name
 * @param {string} text
 */
export const block = (name, text, about = "") => h("div", { class: "datum" },
  h("p", null, h("b", null, name), h("span", { class: "about" }, about)), text && h("pre", { tabindex: 0, "aria-label": name }, indented(text)))

/**
 * @param {string} name
 * @param {Datum} [kept]
 */
export function datum(name, kept) {
  if (!kept) return null
  const { length, text } = decoded(kept.body ?? "")
  return block(name, text, kept.cut ? `the first ${size(length)} of ${size(kept.size ?? 0)}` : length ? size(length) : "empty")
}
