// Formats numbers, times and names for display, in the same way as the CLI.

/**
 * Formats a duration compactly, with a non-breaking space before the unit.
 * @param {number} ms
 */
export function brief(ms) {
  const s = Math.max(0, ms) / 1000
  if (s < 1) return `${(s * 1000).toFixed(s < 0.1 ? 1 : 0)}\u00a0ms`
  if (s < 100) return `${s.toFixed(1)}\u00a0s`
  if (s < 100 * 60) return `${(s / 60).toFixed(0)}\u00a0min`
  if (s < 100 * 3600) return `${(s / 3600).toFixed(0)}\u00a0h`
  return `${(s / 86400).toFixed(0)}\u00a0d`
}

/**
 * Like brief, but with no precision finer than whole seconds.
 * @param {number} ms
 */
export const age = ms => (ms < 100e3 ? `${Math.floor(Math.max(0, ms) / 1000)}\u00a0s` : brief(ms))

/**
 * Formats a round duration without trailing zeros.
 * @param {number} ms
 */
export const exact = ms => (ms < 1000 ? `${+ms.toPrecision(3)}\u00a0ms` : ms < 60e3 ? `${+(ms / 1000).toPrecision(3)}\u00a0s` : brief(ms))

/** @param {string} time */
export const since = time => Date.now() - Date.parse(time)

/** @param {string} time */
export function clock(time) {
  const at = new Date(time)
  if (Math.abs(since(time)) > 180 * 86400e3) return at.toLocaleDateString(undefined, { day: "numeric", month: "short", year: "numeric" })
  const date = Math.abs(since(time)) > 12 * 3600e3 ? at.toLocaleDateString(undefined, { day: "numeric", month: "short" }) + " " : ""
  return date + at.toLocaleTimeString(undefined, { hour12: false })
}

/** @param {number} n */
export function size(n) {
  if (n < 1024) return `${n} B`
  if (n < 2 ** 20) return `${(n / 1024).toFixed(1)} KiB`
  if (n < 2 ** 30) return `${(n / 2 ** 20).toFixed(1)} MiB`
  return `${(n / 2 ** 30).toFixed(1)} GiB`
}

/** @param {number} n */
export function short(n) {
  if (n < 1e5) return String(n)
  return n < 1e7 ? `${(n / 1e3).toFixed(0)}k` : `${(n / 1e6).toFixed(0)}M`
}

/**
 * Formats a count with its noun: "1 event", "2 events".
 * @param {number} n
 * @param {string} one
 * @param {string} [many]
 */
export const count = (n, one, many = one + "s") => `${n === 1 ? 1 : short(n)} ${n === 1 ? one : many}`

/** @param {number} n */
export const times = n => (n === 1 ? "once" : n === 2 ? "twice" : `${short(n)} times`)

/**
 * Formats the last minute's call rate. Low rates are shown per minute, so that a single call is visible.
 * @param {{calls: number, rate: number}} of
 */
export function rateOf({ calls, rate }) {
  if (calls < 60) return `${calls}/min`
  return (rate < 100 ? rate.toFixed(1) : short(Math.round(rate))) + "/s"
}

/**
 * @param {number} part
 * @param {number} all
 */
export function percent(part, all) {
  const n = (100 * part) / all
  return `${n > 0 && n < 1 ? "< 1" : n.toFixed(0)} %`
}

/**
 * Step names, keyed by subscription and by address.
 * @type {Map<string, string>}
 */
const names = new Map()

/** @param {Step[]} steps */
export function learn(steps) {
  for (const s of steps) {
    if (!s.name || !s.subscription) continue
    names.set(s.subscription, s.name)
    if (s.destination && /-kn-(sequence-[1-9]\d*|parallel-\d+)$/.test(s.channel)) names.set(s.channel, s.name)
    if (s.destination) names.set(s.destination, s.name)
  }
}

/**
 * Names a hop's destination. It prefers the step's name, because several Triggers may call one address.
 * @param {Hop} hop
 */
export function target(hop) {
  const step = hop.step || names.get(`${hop.namespace}/${hop.subscription}`)
  if (step && (hop.leg === "step" || hop.leg === "spill" || (hop.late && hop.type === "dev.sidestep.run"))) return step
  return hop.late ? `answer of ${step}` : place(hop.dest)
}

/**
 * Turns a generated channel name into a readable one, such as "step 2 of orders".
 * @param {string} name
 */
function channelName(name) {
  const [, flow, kind, number] = /^(.+)-kn-(sequence|parallel|broker|trigger)(?:-(\d+))?$/.exec(name) ?? []
  if (!flow) return name
  if (kind === "parallel" && number) return `branch ${+number + 1} of ${flow}`
  return +number > 0 ? `step ${+number + 1} of ${flow}` : flow
}

/**
 * Shortens a destination to a Service or channel name if possible, and otherwise to its address.
 * @param {string} dest
 */
export function place(dest) {
  const name = names.get(dest)
  if (name) return name
  const url = /^((?:https?|kafka|nats):\/\/)([^/?#]+)(.*)$/.exec(dest)
  if (!url && /\/join(-parts)?-ordered$/.test(dest)) return dest.endsWith("/join-ordered") ? "join" : "joined event"
  if (!url) return dest.includes("//") ? "dead letters" : channelName(lastName(dest) || dest)
  const [, scheme, host, path] = url
  const rest = path.replace(/\/$/, "")
  // On localhost, the path identifies a step better than the port.
  if (/^(127\.|localhost|\[::1\])/.test(host)) return rest.slice(1) || host.slice(host.lastIndexOf(":"))
  if (host.includes(".svc")) return host.slice(0, host.indexOf(".")) + rest
  return (scheme === "https://" ? scheme : "") + host + rest
}

/**
 * Legend texts for how an event reached a step.
 * @type {Record<string, string>}
 */
export const ways = { direct: "called directly", pod: "in the same pod", stored: "stored first" }

/**
 * Returns the one name of a state. The API has other words for recent events than for runs in history.
 * @param {string} state
 */
export const stateName = state => ({ done: "completed", dead: "dead letter", "not known": "unknown" })[state] ?? state

/** @param {string} full */
export const lastName = full => full.slice(full.indexOf("/") + 1)

/**
 * Whether a step is the Broker's internal fan-out to its Triggers. Unlike a Trigger, it has no reply destination.
 * @param {Step | BusyStep} s
 */
export const isHub = s => s.kind === "Broker" && !s.reply

/**
 * Formats a time in the local time zone, for a datetime-local input.
 * @param {string} time
 */
export function local(time) {
  const at = new Date(time)
  return new Date(at.getTime() - at.getTimezoneOffset() * 60e3).toISOString().slice(0, 19)
}
