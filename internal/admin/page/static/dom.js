// Each render builds new elements and patches the live DOM to match. This preserves focus, selection and scroll
// positions. Strings always become text nodes, so event data cannot inject HTML.

const svg = new Set(["svg", "g", "path", "circle", "rect", "title"])

/** @typedef {Node | string | number | null | undefined | false} Child */

/**
 * Makes an element. Attributes that are null, undefined or false are left out; "style" is an object.
 * @param {string} tag
 * @param {Record<string, any> | null} [attributes]
 * @param {...(Child | Child[])} children
 * @returns {HTMLElement}
 */
export function h(tag, attributes, ...children) {
  const element = /** @type {HTMLElement} */ (svg.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag))
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (name === "style") for (const [k, v] of Object.entries(value)) element.style.setProperty(k, v)
    else if (value === true) element.setAttribute(name, "")
    else if (value !== null && value !== undefined && value !== false) element.setAttribute(name, String(value))
  }
  for (const child of children.flat()) {
    if (child !== null && child !== undefined && child !== false) {
      element.append(child instanceof Node ? child : String(child))
    }
  }
  return element
}

/**
 * Makes the row of column heads for a list.
 * @param {string[]} names
 */
export const heads = (...names) => h("li", { class: "heads", "data-key": "heads" }, names.map(name => h("span", null, name)))

/** @param {Node | null | undefined} node */
const keyOf = node => (node instanceof Element ? node.getAttribute("data-key") : null)

/**
 * @param {Node} a
 * @param {Node} b
 */
const alike = (a, b) => a.nodeName === b.nodeName && keyOf(a) === keyOf(b)

/**
 * Patches the children of parent to match the given ones.
 * @param {Element} parent
 * @param {...(Child | Child[])} children
 */
export function show(parent, ...children) {
  become(parent, h("div", null, ...children))
}

/**
 * @param {Element} old
 * @param {Element} fresh
 */
function become(old, fresh) {
  /** @type {Map<string, Node>} */
  const keyed = new Map()
  for (const child of old.children) {
    const key = keyOf(child)
    if (key !== null) keyed.set(key, child)
  }
  let at = old.firstChild
  for (const next of [...fresh.childNodes]) {
    const key = keyOf(next)
    const same = key === null ? at : keyed.get(key)
    if (!same || !alike(same, next)) {
      old.insertBefore(next, at)
      continue
    }
    if (same === at) at = at.nextSibling
    else old.insertBefore(same, at)
    update(same, next)
  }
  while (at) {
    const rest = at.nextSibling
    at.remove()
    at = rest
  }
}

/**
 * @param {Node} old
 * @param {Node} next
 */
function update(old, next) {
  if (!(old instanceof Element && next instanceof Element)) {
    if (old.nodeValue !== next.nodeValue) old.nodeValue = next.nodeValue
    return
  }
  for (const { name } of [...old.attributes]) {
    // Keep "open", so that a section that the user expanded stays expanded.
    if (!next.hasAttribute(name) && name !== "open") old.removeAttribute(name)
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) === value) continue
    // The Content Security Policy allows setting style.cssText, but not the style attribute.
    if (name === "style") /** @type {HTMLElement} */ (old).style.cssText = value
    else old.setAttribute(name, value)
  }
  if (old instanceof HTMLInputElement && old.type === "checkbox") old.checked = next.hasAttribute("checked")
  else if (old instanceof HTMLInputElement && old !== document.activeElement) old.value = next.getAttribute("value") ?? ""
  else if (old instanceof HTMLOptionElement && old.selected !== next.hasAttribute("selected")) old.selected = !old.selected
  become(old, next)
}

/**
 * @param {string} id
 * @returns {HTMLElement}
 */
export function byId(id) {
  const found = document.getElementById(id)
  if (!found) throw new Error(`the page has no #${id}`)
  return found
}
