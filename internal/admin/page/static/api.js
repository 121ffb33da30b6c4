// Client for the admin API under /api/v1/.

/** @typedef {Record<string, string | string[] | number | boolean | undefined>} Choice */

/** @type {Promise<Session> | undefined} */
let session

/** Returns the cached session: the server's settings, and the token that authorizes commands. */
export function about() {
  session ??= fetch("/page/session").then(async r => {
    if (!r.ok) throw new Error(await r.text())
    return r.json()
  })
  session.catch(() => { session = undefined })
  return session
}

/**
 * @param {string} path
 * @param {Choice} choice
 */
function address(path, choice) {
  const query = new URLSearchParams()
  for (const [name, values] of Object.entries(choice)) for (const value of [values].flat()) if (value) query.append(name, String(value))
  return `/api/v1/${path}?${query}`
}

/**
 * @param {string} text
 * @returns {any[]}
 */
const parse = text => text.split("\n").filter(Boolean).map(line => JSON.parse(line))

/** @param {Response} answer */
async function wrong(answer) {
  const text = await answer.text()
  try {
    return new Error(JSON.parse(text).error)
  } catch {
    return new Error(text.trim() || `the server answers ${answer.status}`)
  }
}

/**
 * @param {string} path
 * @param {Choice} [choice]
 * @returns {Promise<any[]>}
 */
export async function get(path, choice = {}) {
  const answer = await fetch(address(path, choice))
  if (!answer.ok) throw await wrong(answer)
  return parse(await answer.text())
}

/**
 * Posts to a route that changes something, and returns the response whatever its status is.
 * @param {string} path
 * @param {Choice} choice
 * @param {{headers?: Record<string, string>, body?: string, signal?: AbortSignal}} how
 */
export async function command(path, choice, how) {
  const request = async () => fetch(address(path, choice), {
    ...how, method: "POST", headers: { ...how.headers, "Sidestep-Page": (await about()).token },
  })
  const answer = await request()
  if (answer.status !== 403) return answer
  session = undefined // the server may have restarted with a new token
  return request()
}

/**
 * Runs a command, and calls tell with each line of the streamed response.
 * @param {string} path
 * @param {Choice} choice
 * @param {AbortSignal} [signal] aborts the request
 * @param {(line: any) => void} [tell]
 */
export async function act(path, choice, signal, tell = () => {}) {
  const answer = await command(path, choice, { signal })
  if (!answer.ok || !answer.body) throw await wrong(answer)
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader()
  let rest = ""
  for (;;) {
    const { done, value } = await reader.read()
    const lines = (rest + (value ?? "")).split("\n")
    rest = done ? "" : /** @type {string} */ (lines.pop())
    lines.filter(Boolean).forEach(line => tell(JSON.parse(line)))
    if (done) return
  }
}
