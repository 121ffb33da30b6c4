// The current view is encoded in the URL fragment, so that it can be shared as a link.

/** @returns {{page: string, query: URLSearchParams}} */
export function here() {
  const [page, query] = location.hash.slice(1).split(/\?(.*)/s)
  return { page: page || "flows", query: new URLSearchParams(query ?? "") }
}

/**
 * Returns the current URL fragment with some query parameters changed.
 * @param {Record<string, string | string[]>} changes new parameter values; "" removes a parameter
 */
export function withQuery(changes) {
  const { page, query } = here()
  for (const [name, values] of Object.entries(changes)) {
    query.delete(name)
    for (const value of [values].flat()) if (value) query.append(name, value)
  }
  const text = query.toString()
  return `#${page}${text && "?" + text}`
}
