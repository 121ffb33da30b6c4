// The list of runs. It merges finished runs from history with waiting runs from the store, which also covers flows without history.

import { here, withQuery } from "./address.js"
import { get } from "./api.js"
import { chart, periodsOf, tiles, total, versions } from "./counts.js"
import { h, heads } from "./dom.js"
import { extent, warning, warnings } from "./reach.js"
import { cancelButton, reasons, waitsFor } from "./runs.js"
import { age, brief, clock, count, lastName, local, since, stateName } from "./words.js"

const pageSize = 100
const caughtLabel = "sidestep.dev/caught"

/** @param {number} daysAgo */
function midnight(daysAgo) {
  const now = new Date()
  return new Date(now.getFullYear(), now.getMonth(), now.getDate() - daysAgo).getTime()
}

/** @type {Map<string, {name: string, span: () => number[]}>} */
const periods = new Map([
  ["hour", { name: "Last hour", span: () => [Date.now() - 3600e3, Infinity] }],
  ["today", { name: "Today", span: () => [midnight(0), Infinity] }],
  ["yesterday", { name: "Yesterday", span: () => [midnight(1), midnight(0)] }],
  ["week", { name: "Last 7 days", span: () => [Date.now() - 7 * 86400e3, Infinity] }],
])

/** @param {string} name */
const asked = name => here().query.get(name) ?? ""

/** @param {string[]} names */
const pick = (...names) => Object.fromEntries(names.map(name => [name, asked(name)]))

const span = () => periods.get(asked("period"))?.span() ?? [Date.parse(asked("since")) || -Infinity, Date.parse(asked("until")) || Infinity]

/** @param {number} time */
const iso = time => (Number.isFinite(time) ? new Date(time).toISOString() : "")

/** @type {{reach?: Reach, recorded?: Summary[], stored: Run[], problem: string}} recorded is undefined if only the store is listed */
let found = { stored: [], problem: "" }

/** @type {{of: string, again: number, counts?: Count[], versions?: Count[], periods?: import("./counts.js").Periods, problem?: string}} */
let counted = { of: "", again: 0 }

export async function load() {
  const address = location.hash
  const where = pick("namespace", "flow", "channel")
  const waiting = pick("subscription", "task", "reason")
  /** @type {Reach[]} */
  const [reach] = await get("history", where)
  if (address !== location.hash) return
  const [from, to] = span()
  const [endedFrom, endedTo] = periods.get(asked("ended"))?.span() ?? []
  const choice = {
    ...where, ...pick("slower-than", "definition", "caught"), id: asked("find"), label: here().query.getAll("label"),
    since: iso(from), until: iso(to), "ended-since": iso(endedFrom), "ended-until": iso(endedTo),
  }
  const inHistory = reach.oldest && !Object.values(waiting).some(Boolean)
  let problem = ""
  /** @param {Error} error */
  const noted = error => {
    problem = error.message
    return []
  }
  const [recorded, stored] = await Promise.all([
    inHistory ? get("history/runs", { ...choice, ...pick("status", "after") }).catch(noted) : undefined,
    get("runs", { ...where, ...waiting, reason: waiting.reason === "any" ? "" : waiting.reason, id: choice.id, after: inHistory ? "" : asked("after") }).catch(noted),
    // Counting millions of runs is slow, so the list waits at most 500 ms for the counts.
    inHistory && Promise.race([recount(choice, Math.max(from, Date.parse(reach.oldest ?? "")), Math.min(to, Date.now())), new Promise(done => setTimeout(done, 500))]),
  ])
  if (address === location.hash) found = { reach, recorded, stored, problem }
}

/**
 * @param {import("./api.js").Choice} choice
 * @param {number} from
 * @param {number} to
 */
async function recount(choice, from, to) {
  const of = withQuery({ status: "", after: "" })
  if (counted.of !== of) counted = { of, again: 0 }
  const [own, began, periods] = [counted, performance.now(), periodsOf(from, to)]
  if (began < own.again) return
  own.again = Infinity
  try {
    const [counts, versions] = await Promise.all([
      from < to ? get("history/counts", { ...choice, since: iso(Math.max(span()[0], periods.from)), every: `${periods.every / 1000}s` }) : [],
      get("history/counts", { ...choice, status: "unfinished", by: "version" }),
    ])
    Object.assign(own, { counts, versions, periods, problem: "" })
  } catch (error) {
    own.problem = `the runs cannot be counted: ${error instanceof Error ? error.message : error}`
  }
  own.again = began + Math.min(10 * (performance.now() - began), 60e3)
}

/** @typedef {{run: Summary, places: Run[], unrecorded?: boolean}} Row */

/** @param {Run} place */
const flowOf = place => place.flow || place.channel

/**
 * Returns one row per run in the store. The store has no start times, so the start of the wait is used instead.
 * @param {Run[]} stored
 * @returns {Row[]}
 */
function rowsOf(stored) {
  return [...new Map(stored.map(place => [place.entry + flowOf(place), place])).values()].map(one => {
    const places = stored.filter(place => place.entry === one.entry && flowOf(place) === flowOf(one))
    const [namespace, flow] = flowOf(one).split("/")
    const status = places.some(place => place.reason === "cancelled") ? "cancelled" : places.some(place => place.reason === "dead-letter") ? "dead" : "unfinished"
    return { places, unrecorded: true, run: { namespace, flow, run: one.entry, id: one.id, source: one.source, status, started: one.since, calls: 0 } }
  })
}

/**
 * Merges the runs from history with the stored runs that history does not have.
 * @param {Summary[]} recorded
 * @param {Step[]} steps
 */
function merged(recorded, steps) {
  const rows = recorded.map(run => ({
    run, places: found.stored.filter(place => place.entry === run.run.split(".")[0] && flowOf(place) === `${run.namespace}/${run.flow}`),
  }))
  const [from, to] = span()
  // If this is only part of history, a stored run of a recorded flow may be on another page, so do not add it here.
  const whole = recorded.length < pageSize && !["status", "after", "period", "since", "until"].some(asked)
  const kept = new Set(steps.filter(s => s.history && !whole).map(s => s.flow || s.channel))
  const others = ["label", "slower-than", "definition", "caught", "ended"].some(asked) ? [] : rowsOf(found.stored.filter(place =>
    !kept.has(flowOf(place)) && Date.parse(place.since) >= from && Date.parse(place.since) < to && !rows.some(row => row.places.includes(place))))
  const listed = asked("after") ? [] : others.filter(({ run }) => !asked("status") || asked("status").split(",").includes(run.status))
  return {
    rows: [...rows, ...listed].sort((a, b) => Date.parse(b.run.started) - Date.parse(a.run.started)),
    counts: counted.counts && [...counted.counts, ...others.map(({ run }) => ({ status: run.status, runs: 1 }))],
  }
}

/**
 * @param {Flow[]} flows
 * @param {Step[]} steps
 */
export function draw(flows, steps) {
  const { reach, recorded, stored } = found
  const { rows, counts } = recorded ? merged(recorded, steps) : { rows: rowsOf(stored), counts: undefined }
  const status = recorded ? asked("status") : asked("reason") === "cancelled" ? "cancelled" : "unfinished"
  const next = (recorded ?? stored)[pageSize - 1]?.cursor
  const problem = found.problem || (recorded && counted.problem)
  const many = count(Math.max(rows.length, total(counts ?? [], status)), `${status.replaceAll(",", " or ")} run`.trim())
  return {
    title: rows.length ? many + (next && !counts ? " or more" : "") : "No such run",
    summary: recorded ? "By the ids that their senders gave them, the latest first." : "By the ids that their senders gave them, step by step.",
    parts: [
      filters(flows),
      problem && warning(problem),
      ...warnings(reach, ...span()),
      recorded && h("section", { class: "counts", "data-key": "counts" }, tiles(counts, status),
        counted.periods && chart(counted.counts ?? [], counted.periods, status, reach?.gaps ?? []), versions(counted.versions ?? [])),
      rows.length > 0 && list(rows),
      h("p", { class: "pages" },
        asked("after") && h("a", { href: withQuery({ after: "" }) }, "First page"),
        next && h("a", { href: withQuery({ after: next }) }, "Next page"),
        recorded && stored.length > 0 && h("a", { href: withQuery({ reason: "any", after: "" }) }, "All that wait, step by step")),
      extent(reach),
    ],
  }
}

/** @param {Flow[]} flows */
function filters(flows) {
  const own = asked("flow") || asked("channel")
  const removed = (found.recorded ?? []).map(run => `${run.namespace}/${run.flow}`) // history may include removed flows
  const between = asked("period") === "between" || Boolean(asked("since") || asked("until"))
  const labels = here().query.getAll("label")
  /** @type {(look: string, label: string, chosen: string, options: string[][]) => HTMLElement} */
  const select = (look, label, chosen, options) => h("select", { "data-key": look, "data-look": look, "aria-label": label },
    options.map(([value, text]) => h("option", { value, selected: value === chosen }, text)))
  /** @type {(look: string, label: string, more: object) => HTMLElement} */
  const input = (look, label, more) => h("input", { "data-key": look, "data-look": look, "aria-label": label, type: "text", ...more })
  /** @type {(text: string, without: Record<string, string | string[]>) => HTMLElement} */
  const chip = (text, without) => h("a", { href: withQuery({ ...without, after: "" }), "aria-label": `Not only ${text}` }, `${text} ×`)
  return h("div", { class: "acts filters", role: "group", "aria-label": "Which runs", "data-key": "filters" },
    select("flow", "Flow", own, [["", "All flows"], ...[...new Set([own, ...removed, ...flows.map(flow => flow.name)])].filter(Boolean).sort().map(name => [name, name])]),
    select("reason", "What it waits for", asked("reason"), [
      ["", found.reach?.oldest ? "Waiting or not" : "All unfinished"], ["any", "Waiting for anything"], ...Object.entries(reasons)]),
    found.recorded && [
      select("period", "When it started", between ? "between" : asked("period"), [["", "Started any time"], ...[...periods].map(([value, { name }]) => [value, name]), ["between", "Between ..."]]),
      ...(between ? ["since", "until"] : []).map(name => input(name, `Started ${name}`, { type: "datetime-local", value: Date.parse(asked(name)) ? local(asked(name)) : "" })),
      select("ended", "When it ended", asked("ended"), [["", "Ended or not"], ...[...periods].map(([value, { name }]) => [value, `Ended ${name.toLowerCase()}`])]),
      select("caught", "Caught errors", asked("caught"), [["", "Caught or not"], ["true", "Caught an error"]]),
      input("label", "Label", { placeholder: "Label: customer=7" }),
      input("slower-than", "Slower than", { placeholder: "Slower than: 2s", value: asked("slower-than") }),
    ],
    h("span", { class: "chips" },
      found.recorded && labels.map(label => chip(label, { label: labels.filter(other => other !== label) })),
      found.recorded && asked("definition") && chip("one version", { definition: "" }),
      asked("subscription") && chip(`at ${asked("task") || lastName(asked("subscription"))}`, { subscription: "", task: "" })))
}

/**
 * Links to the runs that share a label.
 * @param {Summary} run
 */
export const labelsOf = run => h("span", { class: "chips" }, Object.entries(run.labels ?? {}).map(([name, value]) =>
  name === caughtLabel ? h("a", { href: "#runs?caught=true", class: "caught" }, "caught an error") : h("a", { href: `#runs?${new URLSearchParams({ label: `${name}=${value}` })}` }, `${name}=${value}`)))

/**
 * The time from a run's start to its end; "" unless history has both. history.Summary.Took has the same rule.
 * @param {Summary} run
 */
export const took = run => run.ended && run.status !== "unknown" && (run.type || (run.kind !== "Workflow" && run.calls > 0))
  ? brief(Date.parse(run.ended) - Date.parse(run.started)) : ""

/** @param {Row[]} rows */
export const list = rows => h("ul", { class: "events runs", "data-key": "runs" }, heads("Started", "Id", "Flow", "State", "About", "Took"), rows.map(line))

/**
 * Finds runs for the start page, by their id or by a label such as customer=7.
 * @param {string} text
 * @param {boolean} inStore whether to search the store too, which reads all waiting runs
 * @returns {Promise<Row[]>}
 */
export async function search(text, inStore) {
  const where = { ...pick("namespace"), limit: 20 }
  const [reach] = await get("history", pick("namespace"))
  let recorded = reach.oldest ? await get("history/runs", { ...where, id: text }) : []
  if (reach.oldest && !recorded.length && text.indexOf("=") > 0) recorded = await get("history/runs", { ...where, label: text })
  return recorded.length || !inStore ? recorded.map(run => ({ run, places: [] })) : rowsOf(await get("runs", { ...where, id: text }))
}

/** @param {Row} row */
function line({ run, places, unrecorded }) {
  const { id, source, namespace, status, error } = run
  const waits = unrecorded || status === "unfinished" ? places : []
  return h("li", { "data-key": `${namespace} ${run.flow} ${run.run}` },
    h("time", { datetime: run.started, title: unrecorded ? "when its wait began" : "when it started" }, clock(run.started)),
    h("a", { class: "id", href: `#event?${new URLSearchParams({ id, source, ...(unrecorded ? {} : { run: run.run }) })}`, title: `${id} from ${source}` }, id),
    h("span", { class: "in", title: `${namespace}/${run.flow}` }, run.flow, " ", h("small", null, run.version)),
    h("span", { class: `status ${status}` }, stateName(status)),
    h("span", { class: "what" }, labelsOf(run),
      error && h("span", { class: "why" }, [error.task, error.title ?? error.type].filter(Boolean).join(": ")),
      Boolean(run.retries) && h("span", null, count(run.retries ?? 0, "retry", "retries")),
      waits.map(place => h("span", null, place.tasks ? "" : `at ${place.step}, `, `waits for ${waitsFor(place)}`, place.until && `, until ${clock(place.until)}`)),
      status !== "cancelled" && (status === "unfinished" || waits.length > 0) && cancelButton({ id, source, entry: run.run.split(".")[0] })),
    h("span", { class: "took" }, run.ended ? took(run).replace(/\.0(?=.ms)/, "") : `${age(since(run.started))} …`))
}
