// Draws the timeline of one event.

import { h } from "./dom.js"
import { ended, failed, further, hopsOf, isCall, isKept, meetsEdit, stores } from "./fate.js"
import { remedy } from "./letters.js"
import { panel } from "./panel.js"
import { labelsOf, took } from "./runlist.js"
import { brief, clock, count, exact, size, stateName, target, times, ways } from "./words.js"
import { oneRun, waysOf } from "./workflow.js"

/** @typedef {"failed" | "dead" | "log" | "direct" | "pod" | "stored"} Kind */

/**
 * Classifies a hop by its outcome and by how the event travelled.
 * @param {Hop} hop
 * @returns {Kind}
 */
export function kind(hop) {
  if ((failed(hop) && !hop.abandoned) || hop.ending === "faulted") return "failed"
  if (hop.leg === "dead-letter" || hop.ending === "dead") return "dead"
  if (stores(hop)) return "log"
  return hop.travel === "short-circuited" || !hop.travel ? "direct" : hop.travel === "colocated" ? "pod" : "stored"
}

/** @type {Record<Kind, string>} */
const kinds = { failed: "failed", dead: "dead letter", log: "stored", direct: ways.direct, pod: ways.pod, stored: ways.stored }

/**
 * Texts for the API's reasons why an event was stored between two steps that normally skip the store.
 * @type {Record<string, string>}
 */
const reasons = {
  status: "as the step failed", timeout: "as the step did not answer in time", unreachable: "as the step could not be reached",
  overload: "as the step was busy", checkpoint: "so that a crash repeats little work", "too-large": "as it was too large for the pod",
  "not-mine": "as the pod does not have the step", away: "as no pod was there for the step",
}

/** @typedef {{from: number, to: number}} Span a time range, in ms */

/**
 * Returns a scale that maps times to positions from 0 to 100. Busy periods are drawn to scale, and
 * long pauses are compressed.
 * @param {Hop[]} hops
 */
export function scale(hops) {
  const spans = hops.map(hop => ({ from: Date.parse(hop.start), to: Math.max(ended(hop), Date.parse(hop.start) + 0.01) }))
    .sort((a, b) => a.from - b.from)
  /** @type {Span[]} */
  const busy = []
  for (const s of spans) {
    const last = busy[busy.length - 1]
    if (last && s.from <= last.to) last.to = Math.max(last.to, s.to)
    else busy.push({ ...s })
  }
  const work = busy.reduce((sum, s) => sum + s.to - s.from, 0)
  const pauses = busy.slice(1).map((s, i) => ({ from: busy[i].to, to: s.from }))
  const cut = pauses.filter(p => p.to - p.from > work / 4)
  const wide = Math.min(9, 45 / Math.max(1, cut.length)) // width of each compressed pause
  const rest = pauses.filter(p => !cut.includes(p)).reduce((sum, p) => sum + p.to - p.from, 0)
  const each = (100 - cut.length * wide) / (work + rest)
  /** @param {number} time */
  const at = time => {
    let x = (time - busy[0].from) * each
    for (const p of cut) {
      const within = Math.min(Math.max(time - p.from, 0), p.to - p.from)
      x += (within / (p.to - p.from)) * wide - within * each
    }
    return x
  }
  return { at, cut, drawn: work + rest }
}

/**
 * Returns axis ticks at round times, omitting those that do not fit.
 * @param {number} begin
 * @param {ReturnType<typeof scale>} on
 */
function ticks(begin, { at, cut, drawn }) {
  const least = drawn / 5
  const power = 10 ** Math.floor(Math.log10(least))
  const step = [1, 2, 5, 10].map(n => n * power).find(n => n >= least) ?? least
  /** @type {{x: number, text: string}[]} */
  const all = [{ x: 0, text: "0" }]
  const gaps = cut.map(p => (at(p.from) + at(p.to)) / 2) // centres of the compressed pauses, which have their own labels
  const parts = [begin, ...cut.map(p => p.to)]
  parts.forEach((from, i) => {
    const to = cut[i]?.from ?? Infinity
    for (let n = Math.ceil((from - begin) / step); n * step + begin < to; n++) {
      const x = at(n * step + begin)
      if (x > 95) break
      if (x - all[all.length - 1].x >= 9 && gaps.every(g => x < g - 11 || x > g + 4)) all.push({ x, text: exact(n * step) })
    }
  })
  return all
}

/**
 * Hides labels of time axes that would overlap others: how wide they are depends on the font and the screen.
 * @param {Element} within
 */
export function thinOut(within) {
  for (const axis of within.querySelectorAll(".axis span")) {
    let free = -Infinity
    const labels = [...axis.children].map(label => ({ label, box: label.getBoundingClientRect() })).sort((a, b) => a.box.left - b.box.left)
    const most = axis.getBoundingClientRect().right + 8
    for (const { label, box } of labels) {
      const fits = box.left >= free && box.right <= most
      label.classList.toggle("hidden", !fits)
      if (fits) free = box.right + 4
    }
  }
}

/**
 * Where an event is now.
 * @param {Now[]} all
 */
export const fates = all => h("ul", { class: "fates", "aria-label": "Where it is now" }, all.map(now => h("li", null,
  h("strong", { class: `fate ${now.state.replace(" ", "-")}${now.caught ? " caught" : ""}` }, stateName(now.state)),
  h("span", null, now.name && `${now.name}: `, now.state === "cancelled" && `at ${clock(now.since)}: `, now.text, further(now),
    now.letter && ". ", now.letter && h("a", { href: `#dead?${new URLSearchParams({ id: now.letter })}` }, "See the dead letter"),
    now.caught?.map(text => h("p", { class: "warn" }, `Caught ${text}`))))))

/**
 * @typedef {object} How options for drawing a timeline
 * @property {number} width
 * @property {string} task the task whose attempts are shown
 * @property {boolean} payloads whether payloads may be shown
 * @property {DeadLetter[]} letters the dead letters with this event's id
 * @property {Way[]} ways all ways with this event's id
 */

const panelWidth = 440

/**
 * Draws a recorded run on the diagram of the definition that it executed.
 * @param {Way} way
 * @param {How} how
 */
function recorded(way, { width, task, payloads }) {
  const tasks = way.run?.tasks
  const beside = tasks && width > 2 * panelWidth
  const own = tasks?.some(one => one.path === task) || hopsOf(way).some(hop => hop.task === task) ? task : ""
  return h("section", { class: `tasks recorded${beside ? " beside" : ""}`, "data-key": "recorded", style: { "--panel": `${panelWidth - 20}px` } },
    tasks && h("div", null, oneRun({ tasks }, hopsOf(way), way.now ?? [], beside ? width - panelWidth : width, own)), panel(way, own, payloads))
}

/**
 * Makes one line that can be opened.
 * @param {string} name
 * @param {string} text
 * @param {boolean} open
 * @param {...HTMLElement} content
 */
const fold = (name, text, open, ...content) => h("details", { class: "fold", "data-key": name, open }, h("summary", null, text), content)

/**
 * Draws a run that a round has started.
 * @param {Way} way
 * @param {How} how
 */
function innerRun(way, how) {
  const fate = (way.now ?? []).map(now => `${stateName(now.state)}, ${now.text}${further(now)}`).join("; ")
  return fold(`inner ${hopsOf(way)[0].start}`, `inner run${way.inner?.round ? ` of ${way.inner.round}` : ""}: ${fate}`, false, timeline(way, { ...how, width: how.width - 38 }))
}

/**
 * Draws the summary of inner runs, and the inner runs that history puts under no round.
 * @param {Now[]} lines
 * @param {How} how
 */
export function otherInnerRuns(lines, how) {
  const ways = how.ways.filter(one => one.inner?.of === "")
  const folded = ways.filter(one => one.inner?.folded)
  return lines.length + ways.length > 0 && h("article", { class: "way", "data-key": "inner" }, lines.length > 0 && fates(lines),
    ways.filter(one => !one.inner?.folded).map(one => innerRun(one, how)),
    folded.length > 0 && fold("inner runs", count(folded.length, "inner run"), false, ...folded.map(one => innerRun(one, how))))
}

/**
 * @param {Way} way
 * @param {How} how
 * @returns {HTMLElement}
 */
export function timeline(way, how) {
  const { run, folded } = way
  const hops = hopsOf(way)
  const first = hops[0]
  const begin = Date.parse(first.start)
  const on = scale(hops)
  const { at, cut } = on
  const total = Math.max(...hops.map(ended)) - begin
  const calls = hops.filter(isCall)
  const omitted = hops.reduce((sum, hop) => sum + (hop.omitted ?? 0), 0)
  const direct = calls.filter(hop => hop.travel !== "stored").length
  const inPod = calls.filter(hop => hop.travel === "colocated" && hop.leg === "step").length
  const marks = ticks(begin, on)
  const ground = [
    ...marks.map(t => h("i", { class: "grid", style: { left: `${t.x}%` } })),
    ...cut.map(p => h("i", { class: "pause", style: { left: `${at(p.from)}%`, width: `${at(p.to) - at(p.from)}%` } })),
  ]
  const trace = hops.find(hop => hop.trace)?.trace ?? ""
  const inner = how.ways.filter(one => run && one.inner?.of === run.run)
  const shown = folded?.hops ?? hops
  const unplaced = inner.filter(one => !(one.inner?.folded ? hops : shown).some(hop => hop.sent === one.inner?.sent))
  const letters = how.letters.filter(l => way.now?.some(now => now.letter === l.id && !now.covered && now.subscription === l.subscription)).slice(0, 3)
  const item = run?.item ?? (letters.length === 1 ? letters[0].attributes?.sidestepitem : undefined)
  /** @param {Hop[]} rows */
  const lanes = rows => h("div", { class: "lanes" },
    h("p", { class: "axis", "aria-hidden": "true" }, h("span", null,
      marks.map(t => h("i", { style: { left: `${t.x}%` } }, t.text)),
      cut.map(p => h("i", { class: "gap", style: { left: `${(at(p.from) + at(p.to)) / 2}%` } }, brief(p.to - p.from))))),
    h("ol", { class: "timeline", "aria-label": "Its way" }, rows.map((hop, i) => {
      const from = at(Date.parse(hop.start))
      return h("li", { class: kind(hop), "data-key": i },
        hop.omitted && h("span", { class: "omitted" }, `${count(hop.omitted, "call")} not shown`, run && ': see "sidestep why --all"'),
        where(hop, run),
        h("span", { class: "track", "aria-hidden": "true" }, ground.map(g => g.cloneNode()),
          h("i", { class: "bar", style: { left: `${from}%`, width: `${Math.max(0.6, at(ended(hop)) - from)}%` } })),
        h("span", { class: "took" }, !(run && hop.ending) && brief(hop.tookNs / 1e6)),
        h("span", { class: "said" }, said(hop), hop.answer && !(hop.task && hop.final) && h("q", null, hop.answer.trim())),
        inner.filter(one => one.inner?.sent === hop.sent).map(one => innerRun(one, how)))
    })))
  return h("article", { class: "way", "data-key": run ? run.flow + run.run : first.start },
    run?.round && h("h2", { class: "failed-round" }, `Round ${run.round} has failed`, item && [", with the item ", h("code", null, item)]),
    fates(way.now ?? []),
    letters.map(l => remedy(folded && item ? { ...l, data: undefined } : l)), // the item says more than the whole loop's input
    h("dl", { class: "facts" }, [
      ["flow", run && `${run.flow} ${run.version ?? ""}`], ["came", clock(first.start)], ["took", run ? took(run) : brief(total)],
      ["type", first.type], ["source", first.source], ["size", run ? "" : size(first.bytes)],
      ["error", [run?.error?.type, run?.error?.status].filter(Boolean).join(", status ")], ["trace", trace],
    ].filter(([, value]) => value).map(([name, value]) => h("div", null, h("dt", null, name), h("dd", { title: value }, value))),
    run?.labels && h("div", null, h("dt", null, "labels"), h("dd", null, labelsOf(run)))),
    lanes(shown),
    unplaced.filter(one => !folded || !one.inner?.folded).map(one => innerRun(one, how)),
    folded && fold("rounds", folded.text, false, lanes(hops), ...unplaced.filter(one => one.inner?.folded).map(one => innerRun(one, how))),
    way.cut && !omitted && h("p", { class: "about" }, "... and more hops than are shown"),
    h("p", { class: "about" }, count(calls.length + omitted, "call") +
      (run || omitted ? "" : `, ${direct} of them directly from the step before${inPod ? `, ${inPod} in a pod` : ""}; stored ${times(hops.filter(stores).length)}`) +
      (cut.length ? `. Striped: ${cut.length === 1 ? "a pause, drawn" : "pauses, drawn"} short.` : ".")),
    folded && run ? fold("tasks", "its tasks and data", how.task !== "", recorded(way, how)) : run ? recorded(way, how) : waysOf(hops, way.now ?? [], how.width))
}

/**
 * Labels a hop's destination. A task's name comes before its path, because long paths are truncated.
 * @param {Hop} hop
 * @param {ToldRun} [run]
 */
function where(hop, run) {
  const { task, leg } = hop
  let [name, about] = [target(hop), meetsEdit(hop) ? "after an edit" : !run ? kinds[kind(hop)] : leg === "step" && hop.ending ? "the run" : leg]
  if (task && run && run.kind !== "Workflow") {
    [name, about] = [task, hop.travel ? kinds[kind(hop)] : "step"]
  } else if (task && (leg === "step" || hop.late)) {
    const at = task.lastIndexOf("/");
    [name, about] = [task.slice(at + 1), at < 0 ? "task" : `in ${hop.round ?? task.slice(0, at)}`]
  }
  return h(run && task ? "button" : "span", { class: "where", ...(run && task && { type: "button", "data-do": "task", "data-task": task }) },
    h("b", { title: hop.dest }, name), h("small", { title: task }, about))
}

/**
 * Describes the outcome of a hop.
 * @param {Hop} hop
 */
function said(hop) {
  if (meetsEdit(hop)) return hop.ending?.replace("-", " ")
  if (hop.ending === "caught") return `caught: ${hop.error}`
  if (hop.ending && hop.leg === "step") return stateName(hop.ending) + (hop.due ? ` until ${clock(hop.due)}${hop.ending === "waits" ? " at most" : ""}` : "") // a workflow run ended or began to wait
  if (hop.abandoned) return "cut off"
  return [
    hop.attempt > 1 && `attempt ${hop.attempt}`,
    stores(hop) && !failed(hop) ? (isKept(hop) ? "in the store" : hop.late ? (hop.answered ? "the wait is over" : "waits for it") : "") : hop.underWay ? "has it now" : hop.why || (hop.status ? `answered ${hop.status}` : "no answer"),
    hop.late && hop.leg === "step" && "answers later",
    hop.answered && !hop.late && "with an event",
    !hop.underWay && hop.queuedNs && `queued ${brief(hop.queuedNs / 1e6)}`,
    hop.coldStartNs && `waited ${brief(hop.coldStartNs / 1e6)} for a pod`,
    hop.slow && "slower than usual",
    hop.reference && (hop.travel === "colocated" ? "by reference" : `${size(hop.bytes)} by reference`),
    !hop.why && hop.error && !hop.status && hop.error,
    hop.pauseNs && `next attempt after ${brief(hop.pauseNs / 1e6)}`,
    hop.spilled && `${stores(hop) ? "" : "came back from the pod, "}${reasons[hop.spilled] ?? hop.spilled}`,
    hop.pod && `in ${hop.pod}`,
  ].filter(Boolean).join(", ")
}
