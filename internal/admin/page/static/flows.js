// Groups steps and their recent activity into flows, and rates the health of each flow.

import { age, count, isHub, lastName, percent, place, since } from "./words.js"

/** How long an event may wait, in ms, before its step counts as lagging. */
const late = 60e3

/** @param {Step} s */
function stepName(s) {
  if (s.destination) return s.name || place(s.destination)
  if (s.workflow || s.kind === "SidestepSource" || s.kind === "SidestepSink") return s.name || lastName(s.channel)
  if (s.callsFlow) return s.name || lastName(s.callsFlow)
  if (isHub(s)) return "to each Trigger"
  if (s.reply) return "straight to " + place(s.reply)
  return s.subscription ? place(s.subscription) : "no step"
}

/**
 * Counts the events that a step is processing or that wait for it, including those stored in another step's log.
 * @param {Step} s
 */
const here = s => Math.max(s.attempts ?? 0, s.lag - (s.passed ?? 0) + (s.arrived ?? 0))

/**
 * @param {Step[]} steps
 * @param {Activity[]} activity
 * @param {Attempt[]} attempts
 * @returns {Flow[]} sorted with the least healthy first
 */
export function join(steps, activity, attempts) {
  const active = new Map(activity.map(a => [a.subscription, a]))
  /** @type {Map<string, Flow>} */
  const flows = new Map()
  for (const s of steps) {
    const name = s.flow || s.channel
    const key = `${s.kind ?? ""} ${name}`
    let flow = flows.get(key)
    if (!flow) {
      flow = { name, kind: s.kind || "Channel", namespace: name.slice(0, name.indexOf("/")), steps: [], level: 0, notes: [] }
      flows.set(key, flow)
    }
    const a = s.subscription ? active.get(s.subscription) : undefined
    const own = attempts.filter(one => one.subscription === s.subscription)
    flow.steps.push({
      ...s, name: stepName(s), lag: here(s), waiting: Math.min(s.waiting, here(s) - (s.attempts ?? 0)), rate: a ? a.calls / a.seconds : 0, calls: a?.calls ?? 0, failed: a?.failed ?? 0,
      took: a?.calls ? a.tookNs / a.calls / 1e6 : 0, recent: a?.recent ?? [], inPod: a?.inPod ?? 0, direct: a?.direct ?? 0, pod: a?.pod ?? "",
      lastFailure: a?.problem ?? "", attempts: own.filter(one => one.storedFor), queued: own.filter(one => !one.storedFor).length,
    })
  }
  const all = [...flows.values()]
  for (const flow of all) {
    const states = flow.steps.map(state)
    flow.level = /** @type {Level} */ (Math.max(flow.steps.some(s => s.editRefused) ? 1 : 0, ...states.map(s => s.level)))
    flow.notes = flow.steps.flatMap((s, i) => (states[i].note ? [`${s.name}: ${states[i].note}`] : []))
  }
  return all.sort((a, b) => b.level - a.level || compare(a.name, b.name) || compare(a.kind, b.kind))
}

/**
 * @param {string} a
 * @param {string} b
 */
const compare = (a, b) => (a < b ? -1 : a > b ? 1 : 0)

/**
 * Describes a step's long-running calls, or returns "" if there are none.
 * @param {BusyStep} s
 */
export function atWork({ attempts, queued }) {
  const waits = queued ? `${count(queued, "waits", "wait")} for a slot` : ""
  if (!attempts.length) return waits
  const longest = age(since(attempts[0].since))
  if (queued) return `${attempts.length} under way, ${waits}`
  return attempts.length === 1 ? `under way for ${longest}` : `${attempts.length} under way, for up to ${longest}`
}

/**
 * Counts the events waiting at a step, including those that wait for a late answer, a join or a limit.
 * @param {BusyStep} s
 */
export const waiting = s => s.lag + (s.unanswered ?? 0) + (s.unjoined ?? 0) + (s.limited ?? 0)

/**
 * Describes how many runs wait for a late answer, a join or a limit, or returns "" if none do.
 * @param {BusyStep} s
 */
export const openWaits = s => (s.unanswered ? `${count(s.unanswered, "waits", "wait")} for an answer` : s.unjoined ? `${count(s.unjoined, "waits", "wait")} in the join`
  : s.limited ? `${count(s.limited, "waits", "wait")} for a limit` : "")

/**
 * Returns a step's health, determined by its most serious problem.
 * @param {BusyStep} s
 * @returns {{level: Level, note: string}}
 */
export function state(s) {
  const behind = s.oldest && since(s.oldest) > late
  if (s.problem) return { level: 2, note: "cannot receive" }
  if (s.notReady) return { level: 2, note: "not ready" }
  if (s.paused) return { level: 1, note: s.lag ? `paused, ${count(s.lag, "waits", "wait")}` : "paused" }
  if (s.stream?.problem) return s.stream.problem.reason === "FlowFull" ? { level: 1, note: "its flow is full" } : { level: 2, note: "not ready" }
  if (s.stream?.expired) return { level: 1, note: `${count(s.stream.expired, "record")} expired` }
  if (s.circle) return { level: 2, note: "in a circle" }
  if (s.kind === "SidestepSource") return s.deadLetters ? { level: 1, note: count(s.deadLetters, "dead letter") } : { level: 0, note: "" }
  if (s.calls && s.failed / s.calls >= 0.05) return { level: 2, note: `${percent(s.failed, s.calls)} failed` }
  if (behind) return { level: 2, note: `${count(s.lag, "waits", "wait")}, for ${age(since(s.oldest ?? ""))}` }
  if (s.attempts.length && since(s.attempts[0].since) > late) return { level: 2, note: "hangs" }
  if (s.deadLetters) return { level: 1, note: count(s.deadLetters, "dead letter") }
  if (s.failed) return { level: 1, note: `${percent(s.failed, s.calls)} failed` }
  if (s.standIn) return { level: 1, note: "run colocate again" }
  if (openWaits(s)) return { level: 0, note: openWaits(s) }
  return { level: 0, note: s.lag > 1 ? `${count(s.lag, "waits", "wait")}` : "" }
}

/**
 * Returns the flows whose name, kind, steps or pods contain all the search words.
 * @param {Flow[]} flows
 * @param {string} namespace "" for all namespaces
 * @param {string} words
 */
export function find(flows, namespace, words) {
  const wanted = words.toLowerCase().split(/\s+/).filter(Boolean)
  return flows.filter(flow => {
    if (namespace && flow.namespace !== namespace) return false
    if (!wanted.length) return true
    const text = [flow.name, flow.kind, ...flow.steps.map(s => `${s.name} ${s.pod}`)].join(" ").toLowerCase()
    return wanted.every(word => text.includes(word))
  })
}
