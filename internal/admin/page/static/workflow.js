// Computes the annotations of a workflow diagram, either for all runs or for a single run.

import { get } from "./api.js"
import { versions } from "./counts.js"
import { h } from "./dom.js"
import { failed } from "./fate.js"
import { busyLines, takenLines, treeOf } from "./outline.js"
import { picture } from "./picture.js"
import { brief, count, lastName, percent, rateOf, short, times } from "./words.js"

/** @typedef {import("./picture.js").Told} Told */
/** @typedef {import("./outline.js").TaskNode} TaskNode */

/** @type {Map<string, {workflow: Workflow, countAgain: number}>} keyed by subscription */
const known = new Map()

/**
 * Fetches a workflow. Counting its stored runs makes the dispatcher read them all, so slow counts are refreshed less often.
 * @param {string} subscription
 * @param {boolean} counted whether to count the stored runs
 */
export async function load(subscription, counted) {
  const before = known.get(subscription)
  const began = performance.now()
  const counts = counted && began >= (before?.countAgain ?? 0)
  /** @type {Workflow[]} */
  const [workflow] = await get("workflows", { subscription, "names-only": !counts }).catch(() => []) // the page still works without the diagram
  if (workflow) workflow.versions = counts ? await versionsOf(workflow) : before?.workflow.versions
  if (!workflow) known.delete(subscription)
  else if (counts) known.set(subscription, { workflow, countAgain: began + Math.min(20 * (performance.now() - began), 60e3) })
  else known.set(subscription, { workflow: { ...workflow, stored: before?.workflow.stored, partly: before?.workflow.partly }, countAgain: before?.countAgain ?? 0 })
}

/** @param {Workflow} w */
async function versionsOf({ channel, stored }) {
  const [reach] = stored ? await get("history", { channel }).catch(() => []) : []
  return reach?.oldest ? get("history/counts", { channel, status: "unfinished", by: "version" }).catch(() => []) : []
}

/**
 * Draws a workflow with each task's rate and the number of runs currently at it.
 * @param {string} subscription
 * @param {number} room
 */
export function allRuns(subscription, room) {
  const w = known.get(subscription)?.workflow
  if (!w) return null
  const [activity, stored] = [new Map(Object.entries(w.activity ?? {})), new Map(Object.entries(w.stored ?? {}))]
  /**
   * @param {Task} task
   * @returns {Told}
   */
  const tell = ({ path }) => {
    const { begun = 0, calls = 0, failed = 0, tookNs = 0, faults = 0, underWay = 0 } = activity.get(path) ?? {}
    const { waiting = 0, deadLetters = 0 } = stored.get(path) ?? {}
    const rate = calls || begun
    const badge = [underWay && `${short(underWay)} under way`, waiting && count(waiting, "waits", "wait"), deadLetters && count(deadLetters, "dead letter")].filter(Boolean).join(", ")
    return {
      lit: rate + faults + underWay > 0, level: deadLetters || failed ? (calls && faults / calls >= 0.05 ? 2 : 1) : 0, badge,
      link: badge ? `#runs?${new URLSearchParams({ subscription, task: path })}` : undefined,
      facts: [failed ? `${percent(failed, calls)} failed` : "", rate ? rateOf({ calls: rate, rate: rate / w.seconds }) : "", calls ? brief(tookNs / calls / 1e6) : ""],
    }
  }
  const top = treeOf(w.tasks)
  const elsewhere = [...stored].filter(([path]) => !w.tasks.some(task => task.path === path)).map(([path]) => path)
  return [
    picture(top, room, tell, busyLines(top, task => tell(task).lit)),
    versions(w.versions ?? []),
    w.partly && h("p", { class: "hint" }, "Not all stored runs are counted: there are very many, or the store has not answered."),
    gone("Runs of an older definition are at", elsewhere),
  ]
}

/**
 * @param {string} text
 * @param {string[]} paths task paths that are missing from the current definition
 */
const gone = (text, paths) => paths.length > 0 && h("p", { class: "hint" }, `${text} tasks that are no longer there: ${paths.slice(0, 10).join(", ")}${paths.length > 10 ? ", ..." : ""}.`)

/**
 * Returns the workflows that a run has passed through. The hop of an emitted event also names a task, but does not count.
 * @param {Hop[]} hops
 * @param {Now[]} places
 */
export const visited = (hops, places) => [...new Set([
  ...hops.filter(hop => hop.began || (hop.task && hop.leg === "step")).map(subscriptionOf),
  ...places.flatMap(now => (now.tasks && now.subscription ? [now.subscription] : [])),
])]

/** @param {Hop} hop */
const subscriptionOf = hop => `${hop.namespace}/${hop.subscription}`

/**
 * Draws a run's path through each workflow that it visited.
 * @param {Hop[]} hops
 * @param {Now[]} places
 * @param {number} room
 */
export const waysOf = (hops, places, room) => visited(hops, places).map(subscription => {
  const w = known.get(subscription)?.workflow
  return w && h("section", { class: "tasks", "data-key": subscription }, h("h2", null, `Its way through ${lastName(w.channel)}`),
    oneRun(w, hops.filter(hop => subscriptionOf(hop) === subscription), places.filter(now => now.subscription === subscription), room))
})

/**
 * @param {{tasks: Task[]}} w
 * @param {Hop[]} hops
 * @param {Now[]} places
 * @param {number} room
 * @param {string} [chosen] the selected task, "" for none, or undefined to disable selection
 */
export function oneRun(w, hops, places, room, chosen) {
  const calls = hops.filter(hop => hop.leg === "step" && hop.task && !hop.ending && !hop.final)
  const ofSteps = w.tasks[0]?.kind === "step" // true for a Sequence
  const begun = ofSteps ? calls.map(hop => ({ task: hop.task ?? "", times: 1 })) : hops.flatMap(hop => hop.began ?? [])
  const completed = hops.some(hop => hop.ending === "completed")
  const standing = new Map(places.flatMap(now => (now.tasks ?? (ofSteps && now.step ? [now.step] : [])).map(path => [path, now])))
  const atWork = new Set(calls.filter(hop => hop.underWay).map(hop => hop.task))
  const byPath = new Map(w.tasks.map(task => [task.path, task]))
  /** @type {Set<string>} the tasks that the run has not left */
  const open = new Set()
  for (const path of [...standing.keys(), ...atWork, completed ? "" : hops.findLast(hop => hop.task)?.task]) {
    for (let task = byPath.get(path ?? ""); task; task = byPath.get(task.parent ?? "")) open.add(task.path)
  }
  /** @type {Map<string, Told>} */
  const told = new Map(w.tasks.map(({ path }) => {
    const own = calls.filter(hop => hop.task === path)
    const often = Math.max(own.length, begun.reduce((sum, one) => sum + (one.task === path ? one.times : 0), 0))
    const last = own.findLast(hop => !hop.underWay)
    const bad = Boolean(last && failed(last) && !last.abandoned)
    const facts = [often > 1 ? times(often) : "", !last ? "" : last.abandoned ? "cut off" : bad ? last.why ?? "" : brief(last.tookNs / 1e6)]
    return [path, { lit: often > 0 || open.has(path), level: bad ? 1 : 0, facts, ...(atWork.has(path) ? { badge: "under way" } : stands(standing.get(path))) }]
  }))
  /** @type {Set<string>} the tasks that an error has ended */
  const broken = new Set()
  for (const failing of w.tasks.filter(task => told.get(task.path)?.level || (task.kind === "raise" && told.get(task.path)?.lit))) {
    for (let task = byPath.get(failing.path); task && !task.competes; task = byPath.get(task.parent ?? "")) {
      broken.add(task.path)
      if (task.list === "try") break
    }
  }
  /**
   * @param {TaskNode[]} list
   * @param {TaskNode} [around]
   */
  const isOver = (list, around) => {
    if (!around) return completed
    const caught = list[0].task.list === "try" && around.lists[1]?.some(node => told.get(node.task.path)?.lit)
    return !caught && !around.task.competes && !open.has(around.task.path) && ![around, ...list].some(node => broken.has(node.task.path))
  }
  const top = treeOf(w.tasks)
  return [
    picture(top, room, ({ path }) => ({ .../** @type {Told} */ (told.get(path)), chosen: chosen === undefined ? chosen : chosen === path }), takenLines(top, begun, isOver)),
    !hops.length && h("p", { class: "hint" }, "How it came there is not remembered."),
    gone(chosen === undefined ? "It has an older definition, with" : "Before an edit it has been at", [...new Set([...standing.keys(), ...begun.map(one => one.task)])].filter(path => !byPath.has(path))),
  ]
}

/**
 * Returns the annotations for the task that a run is currently at.
 * @param {Now} [now]
 * @returns {Partial<Told>}
 */
function stands(now) {
  if (!now) return {}
  if (now.state === "waiting" || now.state === "under way") return { badge: now.state === "waiting" ? "waits here" : "under way" }
  return { level: 2, badge: now.state === "dead" ? "dead letter" : "ended here", error: now.because?.replace(/^task \/\S*: /, "") }
}
