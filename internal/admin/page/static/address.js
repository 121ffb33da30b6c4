// What is looked at is in the address, so that it can be sent to others.

/** @returns {{page: string, query: URLSearchParams}} */
export function here() {
  const [page, query] = location.hash.slice(1).split(/\?(.*)/s)
  return { page: page || "flows", query: new URLSearchParams(query ?? "") }
}

/**
 * The address of what is looked at, with some changes.
 * @param {Record<string, string | string[]>} changes to its query; "" removes what is there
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
