// The page's routing, polling and button handlers.

import { here, withQuery } from "./address.js"
import { about, act, get } from "./api.js"
import { bars, sums } from "./bars.js"
import { byId, h, show } from "./dom.js"
import { hopsOf } from "./fate.js"
import * as events from "./events.js"
import { find, join, waiting } from "./flows.js"
import { card } from "./card.js"
import * as letters from "./letters.js"
import { copy, postTo } from "./post.js"
import { extent, warnings } from "./reach.js"
import * as runlist from "./runlist.js"
import * as runs from "./runs.js"
import { fates, otherInnerRuns, thinOut, timeline } from "./timeline.js"
import { clock, count, lastName, learn, percent, rateOf, short, ways } from "./words.js"
import * as workflow from "./workflow.js"

const every = 2000 // minimum poll interval, in ms
const more = 40 // number of flows drawn initially, and added each time the list is extended
const few = 12 // with at most this many flows, all are drawn expanded

const view = byId("view")
const finder = /** @type {HTMLInputElement} */ (byId("find"))
const spaces = /** @type {HTMLSelectElement} */ (byId("namespace"))

/** @type {Seen} */
const nothing = { since: "", bytes: 0, maxBytes: 0, sample: 0, events: [] }

const now = {
  /** @type {Flow[]} */ flows: [],
  /** @type {Step[]} */ steps: [],
  /** @type {Seen} */ seen: nothing,
  /** @type {DeadLetter[]} */ letters: [],
  /** @type {Session} */ session: { token: "", payloads: false, place: "" },
  /** @type {import("./card.js").More} */ more: { subscription: "", shadows: [], joins: [] }, // details of the selected step
  /** @type {{text: string, rows: import("./runlist.js").Row[]}} */ found: { text: "", rows: [] }, // the runs that the start page's search found
  dead: -1, // the dead letter count when the list was last fetched
  asked: "", // the filter with which the dead letters were last fetched
  shown: more,
  scrolled: false, // whether the page has scrolled to the step named in the URL
  known: false,
  counted: false, // whether the steps' backlog counts have been loaded
}
/** @type {Set<string>} */
const picked = new Set()
/** @type {Set<string>} */
const opened = new Set()
/** @type {Set<string>} flows that show how to post an event */
const posting = new Set()
/** @type {Map<string, boolean>} the user's choice to show or hide each workflow's tasks */
const tasksShown = new Map()

// ---- routing

const pages = {
  flows: { title: "Flows", find: "Find a flow, step, pod, run id or label=value", load: loadFlows, draw: drawFlows },
  events: { title: "Events", find: "Find by id, type, source or trace", load: loadEvents, draw: drawEvents },
  event: { title: "Event", find: "Find by id, type, source or trace", load: loadEvent, draw: drawEvent },
  runs: { title: "Runs", find: "The whole id of a run", load: loadRuns, draw: drawRuns },
  dead: { title: "Dead letters", find: "Words of the reason", load: loadLetters, draw: drawLetters },
}

const current = () => pages[/** @type {keyof typeof pages} */ (here().page)] ?? pages.flows

/**
 * Returns the list page that a detail page belongs to.
 * @param {string} page
 */
const listOf = page => (page !== "event" ? page : here().query.has("run") || now.seen.events?.[0]?.run ? "runs" : "events")

function arrive() {
  const { query } = here()
  const at = current()
  document.title = `${at.title} · Sidestep`
  if (document.activeElement !== finder) finder.value = query.get("find") ?? ""
  now.known = false
  now.scrolled = false
  draw()
  refresh()
}

/**
 * Applies filter changes and stores them in the URL, so that the view can be shared.
 * @param {Record<string, string | string[]>} changes
 */
function look(changes) {
  const { page } = here()
  const other = { after: "" } // the pagination cursor is invalid once the filter changes
  history.replaceState(null, "", page === "event"
    ? withQuery({ ...other, id: "", source: "", run: "", task: "", ...changes }).replace("#event", `#${listOf(page)}`) : withQuery({ ...other, ...changes }))
  if (page !== "flows") return arrive()
  draw()
  if (changes.step) refresh()
  else if (changes.find) { // search for runs once the typing pauses
    clearTimeout(timer)
    timer = setTimeout(refresh, 300)
  }
}

/** The subscription of the step whose details are shown, "" if none is. */
const chosen = () => here().query.get("step") ?? ""

// ---- loading data

let timer = 0
let turn = 0 // sequence number of the latest refresh; older responses are ignored

async function refresh() {
  clearTimeout(timer)
  const own = ++turn
  const began = performance.now()
  const live = byId("live")
  try {
    await current().load()
    if (own !== turn) return
    now.known = true
    show(live, h("span", { class: "on" }, "live"))
    draw()
  } catch (error) {
    if (own !== turn) return
    show(live, h("span", { class: "off", title: String(error) }, `no answer at ${clock(new Date().toISOString())}`))
    if (!now.known) byId("summary").textContent = error instanceof Error ? error.message : String(error)
  }
  if (!document.hidden) timer = setTimeout(refresh, Math.max(every, 5 * (performance.now() - began)))
}

const namespace = () => here().query.get("namespace") ?? ""

let census = { at: -Infinity, took: 0 } // when the steps were last fetched, and how long that took

async function loadSteps() {
  const began = performance.now()
  // The dispatcher queries its broker once per step, so poll less often when there are many steps.
  const due = now.steps.length < 100 || began - census.at > Math.min(40 * census.took, 60e3)
  if (!now.counted && !now.steps.length) { // show the names first, because counting thousands of backlogs is slow
    now.steps = await get("flows", { "names-only": true }).catch(() => []) // older dispatchers do not support names-only
    learn(now.steps)
    now.flows = join(now.steps, [], [])
    draw()
  }
  const [steps, activity, attempts] = await Promise.all([
    due ? get("flows") : now.steps, get("activity"), get("attempts", { "older-than": "1s", limit: 1000 }),
  ])
  now.counted = true
  if (due) census = { at: began, took: performance.now() - began }
  learn(steps)
  const flows = join(steps, activity, attempts.filter(a => !a.because))
  now.steps = steps
  now.flows = calm() ? inOrderOf(now.flows, flows) : flows
}

/** Whether to keep the current order on screen, because the user may be about to click. */
const calm = () => view.matches(":hover") || view.contains(document.activeElement)

/**
 * @param {Flow[]} before
 * @param {Flow[]} flows
 */
function inOrderOf(before, flows) {
  const at = new Map(before.map((flow, i) => [flow.kind + flow.name, i]))
  /** @param {Flow} flow */
  const place = flow => at.get(flow.kind + flow.name) ?? Infinity
  return before.length ? flows.toSorted((a, b) => (place(a) === place(b) ? 0 : place(a) - place(b))) : flows
}

async function loadFlows() {
  const subscription = chosen()
  const step = now.steps.find(s => s.subscription === subscription)
  const [hours, shadows, joins] = await Promise.all([
    subscription ? get("hours", { subscription }) : [],
    subscription ? get("shadows", { subscription, data: now.session.payloads }) : [],
    // All steps of a Parallel share one join. Older dispatchers lack the joins route.
    subscription ? get("joins", { ...(step?.kind === "Parallel" ? { flow: step.flow } : { subscription }), limit: 10 }).catch(() => []) : [],
    loadSteps(),
  ])
  now.more = { subscription, hour: hours[0], shadows, joins }
  const text = here().query.get("find") ?? ""
  if (text) now.found = { text, rows: await runlist.search(text, !foundFlows().length).catch(() => []) } // flows are found even without history
  await Promise.all(drawnWorkflows().map(one => workflow.load(one, true)))
}

const foundFlows = () => find(now.flows, namespace(), here().query.get("find") ?? "")

/** Returns the subscriptions of the workflows whose diagrams are shown. Diagrams are tall, so at most one is shown by default. */
function drawnWorkflows() {
  const flows = foundFlows()
  return flows.flatMap(flow => flow.steps.flatMap(s => (s.workflow && s.subscription ? [s.subscription] : [])))
    .filter((one, i) => tasksShown.get(one) ?? (i === 0 && flows.length <= few))
}

async function loadEvents() {
  const { query } = here()
  const [seen] = await Promise.all([get("events", {
    namespace: namespace(), limit: 50, find: query.get("find") ?? "", subscription: query.get("subscription") ?? "", troubled: query.has("troubled"),
    flow: query.get("flow") ?? "", channel: query.get("channel") ?? "", before: query.get("before") ?? "",
  }), loadSteps()])
  now.seen = seen[0] ?? nothing
}

async function loadEvent() {
  const { query } = here()
  const choice = { id: query.get("id") ?? "", source: query.get("source") ?? "" }
  now.session = await about()
  const data = now.session.payloads
  const [seen, kept] = await Promise.all([
    get("history/why", { ...choice, run: query.get("run") ?? "", after: query.get("after") ?? "", data }),
    get("dead-letters", { ...choice, data }).catch(() => []), // history works even while the backend is down
    loadSteps(),
  ])
  /** @type {Seen} */
  const found = seen[0] ?? nothing
  if ((query.has("run") || query.has("after")) && found.events?.some(way => way.run)) { // hide other events with the same id
    found.events = found.events.filter(way => way.run)
    found.stored = []
  }
  const ways = (found.events ?? []).filter(way => !way.run)
  const workflows = workflow.visited(ways.flatMap(hopsOf), [...found.stored ?? [], ...ways.flatMap(way => way.now ?? [])])
  await Promise.all(workflows.map(one => workflow.load(one, false)))
  now.seen = found
  now.letters = kept
  now.asked = ""
}

async function loadRuns() {
  await Promise.all([runlist.load(), loadSteps()])
}

/** Returns the current dead letter filter as API parameters. */
function chosenLetters() {
  const { query } = here()
  return {
    namespace: namespace(), reason: query.get("find") ?? "", id: query.get("id") ?? "", subscription: query.get("subscription") ?? "",
  }
}

async function loadLetters() {
  now.session = await about()
  await loadSteps()
  const choice = { ...chosenLetters(), after: here().query.get("after") ?? "", data: now.session.payloads }
  const asked = JSON.stringify(choice)
  if (asked === now.asked && kept() === now.dead) return // avoid refetching: listing dead letters is expensive for the broker
  const dead = kept()
  now.letters = await get("dead-letters", choice)
  now.asked = asked
  now.dead = dead
  const there = new Set(now.letters.map(letters.keyOf))
  for (const key of picked) if (!there.has(key)) picked.delete(key)
}

const kept = () => now.steps.reduce((sum, s) => sum + s.deadLetters, 0)

// ---- rendering

function drawNavigation() {
  const { page } = here()
  const at = listOf(page) === "runs" ? pages.runs : current()
  finder.placeholder = at.find
  finder.setAttribute("aria-label", at.find)
  for (const link of document.querySelectorAll("nav a")) {
    const own = link.getAttribute("href") === `#${listOf(page)}`
    if (own) link.setAttribute("aria-current", "page")
    else link.removeAttribute("aria-current")
  }
}

function draw() {
  drawNavigation()
  const at = current()
  const dead = kept()
  const badge = byId("dead-count")
  badge.hidden = dead === 0
  badge.textContent = short(dead)
  const names = [...new Set(now.flows.map(flow => flow.namespace))].sort()
  spaces.hidden = names.length < 2 && !namespace()
  if (document.activeElement !== spaces) {
    show(spaces, h("option", { value: "" }, "All namespaces"), names.map(name => h("option", { value: name }, name)))
    spaces.value = namespace()
  }
  view.setAttribute("aria-busy", String(!now.known))
  if (view.clientWidth) at.draw() // the width is 0 until the view is visible
}

/**
 * @param {string} title
 * @param {string} summary
 */
function head(title, summary) {
  byId("title").textContent = title
  byId("summary").textContent = summary
}

function drawFlows() {
  if (!now.known && !now.flows.length) return
  const flows = foundFlows()
  const drawn = drawnWorkflows()
  const bad = now.flows.filter(flow => flow.level > 0).length
  const all = count(now.flows.length, "flow")
  const ill = now.flows.length === 1 ? "The flow needs a look" : bad === now.flows.length ? `All ${all} need a look` : `${bad} of ${all} ${bad === 1 ? "needs" : "need"} a look`
  head(!now.flows.length ? "No flow yet" : !now.counted ? all : bad ? ill : now.flows.length === 1 ? "The flow is well" : `All ${all} are well`,
    !now.counted ? "Asking how each is ..." : bad ? "The worst ones come first." : now.flows.length ? "No step fails, and none is behind." : "What is deployed appears here.")
  const width = view.clientWidth - 38
  const step = chosen()
  const its = step ? flows.findIndex(flow => flow.steps.some(s => s.subscription === step)) : -1
  now.shown = Math.max(now.shown, its + 1)
  const text = here().query.get("find") ?? ""
  const rows = now.found.text === text ? now.found.rows : []
  show(view,
    rows.length > 0 && [runlist.list(rows), h("p", { class: "hint" }, "The latest runs that match. ", h("a", { href: "#runs" }, "Runs"), " has more filters.")],
    flows.length > 0 && now.counted && totals(flows.flatMap(flow => flow.steps)),
    flows.slice(0, now.shown).map((flow, i) => card(flow, {
      width, chosen: step, more: now.more, opened: opened.has(flow.kind + flow.name), full: flows.length <= few || flow.level > 0 || i === its,
      posting: posting.has(flow.kind + flow.name), cluster: now.session.place, tasks: flow.steps.some(s => drawn.includes(s.subscription ?? "")),
    })),
    flows.length > now.shown && h("button", { type: "button", class: "more", "data-key": "more", "data-do": "more" }, `${flows.length - now.shown} more`),
    !flows.length && !rows.length && now.flows.length > 0 && h("p", { class: "empty" }, "No flow has such a name, step or pod. ",
      now.found.text === text && "No run was found by this id or label. ", h("a", { href: `#events?${new URLSearchParams({ find: text })}` }, "Search the recent events")),
    flows.length > 0 && legend())
  sparkle()
  if (now.known && !now.scrolled) {
    now.scrolled = true
    view.querySelector(".details")?.scrollIntoView({ block: "nearest" })
  }
}

/** @param {BusyStep[]} steps */
function totals(steps) {
  const sum = /** @param {(s: BusyStep) => number} of */ of => steps.reduce((all, s) => all + of(s), 0)
  const calls = sum(s => s.calls)
  const failed = sum(s => s.failed)
  const lag = sum(waiting)
  const dead = sum(s => s.deadLetters)
  return h("dl", { class: "totals", "data-key": "totals" }, [
    { name: "Calls of steps", value: calls ? rateOf({ calls, rate: sum(s => s.rate) }) : "none", level: 0, chart: bars(sums(steps.map(s => s.recent)), 120, 30) },
    { name: "Failed", value: calls ? percent(failed, calls) : "none", level: failed ? (failed / calls < 0.05 ? 1 : 2) : 0 },
    { name: "Events that wait", value: short(lag), level: 0 },
    { name: "Dead letters", value: short(dead), level: dead ? 1 : 0 },
  ].map(({ name, value, level, chart }) => h("div", { class: `level${level}` }, h("dt", null, name), h("dd", null, value), chart)))
}

const legend = () => h("ul", { class: "legend", "data-key": "legend", "aria-label": "How events come to a step" },
  [...Object.entries(ways), ["idle", "no call in the last minute"]].map(([how, text]) =>
    h("li", null, h("svg", { width: 34, height: 8, "aria-hidden": "true" }, h("path", { class: `way ${how}`, d: "M0 4H34" })), text)))

/** Animates the active lines once per refresh, unless the user prefers reduced motion. */
function sparkle() {
  if (matchMedia("(prefers-reduced-motion: reduce)").matches || !now.known) return
  for (const line of [...view.querySelectorAll(".spark")].slice(0, 60)) {
    line.animate([{ strokeDashoffset: 0, opacity: 1 }, { strokeDashoffset: -100, opacity: 1 }], { duration: 900, easing: "ease-in-out" })
  }
}

function drawEvents() {
  const found = now.seen.events ?? []
  const { query } = here()
  const { older } = now.seen
  const before = query.get("before")
  const narrow = ["find", "troubled", "subscription", "flow", "channel"].some(name => query.has(name))
  if (!now.known) return head("Events", "Asking the dispatcher ...")
  head(before ? `Events before ${clock(before)}` : !narrow ? "Last events" : older ? "Last events found" : `${count(found.length, "event")} found`,
    now.seen.maxBytes ? `All since ${clock(now.seen.since)}, and some older ones.` : "")
  show(view,
    events.filters(query, now.flows),
    found.length > 0 && events.list(found, now.steps),
    !found.length && h("p", { class: "empty" }, narrow || before ? "No such event is remembered." : "No event came yet. This page shows them as they do.",
      now.steps.some(s => s.history) && [" Earlier ones are under ", h("a", { href: `#runs?${new URLSearchParams({ find: query.get("find") ?? "" })}` }, "Runs"), "."]),
    !found.length && !narrow && !before && now.flows.length > 0 && h("section", { class: "flow" }, h("h2", null, `A first event, for ${lastName(now.flows[0].name)}`), postTo(now.flows[0], now.session.place)),
    h("p", { class: "pages" },
      before && h("a", { href: withQuery({ before: "" }) }, "Newest"),
      older && h("a", { href: withQuery({ before: older }) }, "Older")),
    found.length > 0 && events.legend(),
    h("p", { class: "hint" }, events.memory(now.seen)))
}

function drawEvent() {
  const ways = now.seen.events ?? []
  const found = ways.filter(way => !way.inner)
  const id = here().query.get("id") ?? ""
  if (!now.known) return head(id, "Asking the dispatcher ...")
  head(id, found.length > 1 ? `It went ${found.length} ways: it has entered several flows, or was sent again.` : found[0]?.run ? `A run of ${found[0].run.flow} in ${found[0].run.namespace}.` : "The way of one event.")
  const stored = now.seen.stored ?? []
  const open = [...stored, ...now.seen.innerRuns ?? [], ...ways.flatMap(way => way.now ?? [])].some(one => one.state === "waiting" || one.state === "under way")
  const width = view.clientWidth - 38
  const run = found[0]?.run
  const none = !found.length && !stored.length
  const how = { width, task: here().query.get("task") ?? "", payloads: now.session.payloads, letters: now.letters, ways }
  const inStore = stored.length > 0 && h("article", { class: "way", "data-key": "stored" }, fates(stored), workflow.waysOf([], stored, width))
  show(view,
    warnings(now.seen.reach, run ? Date.parse(run.started) : none ? -Infinity : Infinity, Date.parse(run?.ended ?? "") || Infinity),
    !run?.round && inStore,
    found.map(way => timeline(way, how)),
    run?.round && inStore,
    otherInnerRuns(now.seen.innerRuns ?? [], how),
    open && h("p", { class: "acts" }, runs.cancelButton({ id, source: here().query.get("source") ?? "" })),
    now.seen.next && h("p", { class: "pages" }, h("a", { href: withQuery({ after: now.seen.next }) }, "Older")),
    run && h("p", { class: "hint" }, now.seen.more && "More runs have this id. ", h("a", { href: `#runs?${new URLSearchParams({ find: id })}` }, "All runs with this id")),
    none && h("p", { class: "empty" }, `${id} was not seen since ${clock(now.seen.since)}. `,
      now.letters.length > 0 && h("a", { href: `#dead?${new URLSearchParams({ id })}` }, "It is a dead letter.")),
    none && extent(now.seen.reach))
  thinOut(view)
}

function drawRuns() {
  if (!now.known) return head("Runs", "Asking the dispatcher ...")
  const { title, summary, parts } = runlist.draw(now.flows, now.steps)
  head(title, summary)
  show(view, parts)
}

/** Describes the number of listed dead letters. The list is capped at 100. */
const listed = () => count(now.letters.length, "dead letter") + (now.letters.length === 100 ? " or more" : "")

function drawLetters() {
  if (!now.known) return head("Dead letters", "Asking the dispatcher ...")
  const choice = chosenLetters()
  const narrow = Object.values(choice).some(Boolean)
  const others = now.letters.length ? 0 : kept() // dead letters outside the filter, e.g. after all matches were redriven
  head(now.letters.length ? listed() : others ? "No such dead letter" : "No dead letter",
    now.letters.length ? "They failed for good, and stay in the store for a while. Sent again, they go to the step that failed."
      : others ? "" : "Events that fail for good are here, if their step has no dead letter sink.")
  const some = picked.size ? `${picked.size}` : narrow ? "all of these" : "all"
  show(view,
    now.letters.length > 0 && h("div", { class: "acts" },
      h("button", { type: "button", class: "main", "data-do": "redrive" }, `Send ${some} again`),
      now.letters.some(l => l.type === "dev.sidestep.run") && letters.newestButton(),
      h("button", { type: "button", "data-do": "drop" }, `Drop ${some} ...`),
      (choice.id || choice.subscription) && h("a", { href: "#dead" }, "Show all")),
    now.letters.length > 0 && letters.list(now.letters, picked, now.session.payloads),
    others > 0 && h("p", { class: "empty" }, `${count(others, "other is", "others are")} in the store. `, h("a", { href: "#dead" }, "Show all")),
    h("p", { class: "pages" },
      here().query.has("after") && h("a", { href: withQuery({ after: "" }) }, "First page"),
      now.letters.length === 100 && h("a", { href: withQuery({ after: now.letters[99].cursor }) }, "Next page")))
}

// ---- actions

/** @type {AbortController | undefined} */
let work

/**
 * @param {string} text
 * @param {string} [button]
 */
function note(text, button = "Close") {
  byId("note").hidden = !text
  byId("note-text").textContent = text
  byId("note-end").textContent = button
}

/**
 * Redrives or drops the checked dead letters or, if none is checked, all that match the filter.
 * @param {"redrive" | "drop"} what
 * @param {HTMLElement} from the button; its dataset may name one dead letter and request the newest definition or to skip a removed step
 */
async function settle(what, { dataset: { letter, newest, skip } }) {
  if (work) return
  const chosen = now.letters.filter(l => (letter ? letter === letters.keyOf(l) : picked.has(letters.keyOf(l))))
  if (letter && !chosen.length) return
  const choices = chosen.length
    ? chosen.map(l => ({ id: l.id, source: l.source, subscription: l.subscription }))
    : [{ ...chosenLetters(), all: true }]
  const many = chosen.length ? count(chosen.length, "dead letter") : listed()
  if (what === "drop" && !await sure(`Drop ${many}? What is dropped cannot be brought back.`)) return
  const done = what === "drop" ? "dropped" : "sent again"
  let sum = 0
  let why = ""
  work = new AbortController()
  try {
    for (const choice of choices) {
      let last = 0
      await act(`dead-letters/${what}`, { ...choice, newest, "skip-removed": skip }, work.signal, /** @param {Progress} p */ p => {
        last = p.done
        why ||= p.error || p.why || ""
        note(`${sum + last} ${done} ...`, "Stop")
      })
      sum += last
    }
    note(`${sum} ${done}.${why && ` Not all: ${why}`}`)
  } catch (error) {
    note(work.signal.aborted ? `Stopped: ${sum} or more were ${done}.` : String(error))
  }
  work = undefined
  now.asked = ""
  census.at = -Infinity
  refresh()
}

/** @param {HTMLElement} from */
async function cancel(from) {
  const { id, source, entry } = from.dataset
  if (!await sure(`Cancel ${id}? It never goes on. What its steps have done stays done.`, "Let it go on", "Cancel it")) return
  try {
    await act("runs/cancel", { namespace: namespace(), id, source, entry })
    note(`${id} is cancelled.`)
  } catch (error) {
    note(String(error))
  }
  census.at = -Infinity
  refresh()
}

/** @param {string} text */
function sure(text, no = "Keep them", yes = "Drop") {
  const dialog = /** @type {HTMLDialogElement} */ (byId("question"))
  byId("question-text").textContent = text
  byId("question-no").textContent = no
  byId("question-yes").textContent = yes
  dialog.returnValue = "no"
  dialog.showModal()
  return new Promise(resolve => dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true }))
}

/** @param {HTMLElement} from */
async function hold(from) {
  const { what = "", channel, step, flow, keys } = from.dataset
  try {
    await act(what, { channel, subscription: step, flow, keys })
  } catch (error) {
    note(String(error))
  }
  census.at = -Infinity
  refresh()
}

/** @param {string} task the task whose attempts to show, or "" for none */
function chooseTask(task) {
  history.replaceState(null, "", withQuery({ task }))
  draw()
  view.querySelector(".panel.chosen")?.scrollIntoView({ block: "nearest" })
}

/** @type {Record<string, (from: HTMLElement) => void>} */
const deeds = {
  skip: () => byId("main").focus(),
  more: () => { now.shown += more; draw() },
  open: from => {
    const { flow = "" } = from.dataset
    if (!opened.delete(flow)) opened.add(flow)
    draw()
  },
  post: from => {
    const { flow = "" } = from.dataset
    if (!posting.delete(flow)) posting.add(flow)
    draw()
  },
  tasks: from => {
    tasksShown.set(from.dataset.workflow ?? "", from.getAttribute("aria-expanded") !== "true")
    draw()
    refresh()
  },
  task: from => chooseTask(here().query.get("task") === from.dataset.task ? "" : from.dataset.task ?? ""),
  copy,
  choose: from => {
    const { step = "" } = from.dataset
    now.scrolled = true // the user clicked the step, so it is already in view
    look({ step: chosen() === step ? "" : step })
  },
  pick: from => {
    const { letter = "" } = from.dataset
    if (!picked.delete(letter)) picked.add(letter)
    draw()
  },
  hold,
  cancel,
  troubled: () => look({ troubled: here().query.has("troubled") ? "" : "true" }),
  redrive: from => settle("redrive", from),
  drop: from => settle("drop", from),
  "end-note": () => (work ? work.abort() : note("")),
}

document.addEventListener("click", event => {
  const from = event.target instanceof Element && event.target.closest("[data-do]")
  if (from instanceof HTMLElement) deeds[from.dataset.do ?? ""]?.(from)
})
/** Closes the most recently opened section or panel. */
function closeLast() {
  const from = document.activeElement
  const open = [...view.querySelectorAll("details[open]")]
  const last = open.findLast(d => d.contains(from)) ?? open.at(-1)
  if (last instanceof HTMLDetailsElement) {
    last.open = false
    last.querySelector("summary")?.focus()
  } else if (view.querySelector(".panel.chosen")) {
    chooseTask("")
  } else if (chosen()) {
    const box = view.querySelector(`[data-step="${CSS.escape(chosen())}"]`)
    look({ step: "" })
    if (box instanceof HTMLElement) box.focus()
  } else if (posting.size || opened.size) {
    const from = posting.size ? posting : opened
    const flow = [...from][from.size - 1]
    from.delete(flow)
    draw()
    const button = view.querySelector(`[data-do="${from === posting ? "post" : "open"}"][data-flow="${CSS.escape(flow)}"]`)
    if (button instanceof HTMLElement) button.focus()
  } else if (!work) {
    note("")
  }
}

document.addEventListener("keydown", event => {
  // The browser already handles Escape in a dialog and in a non-empty search field.
  const own = document.querySelector("dialog[open]") || (document.activeElement === finder && finder.value)
  if (event.key === "Escape" && !event.defaultPrevented && !own) closeLast()
  const typing = event.target instanceof HTMLInputElement || event.target instanceof HTMLSelectElement
  if (event.key === "/" && !typing && !event.ctrlKey && !event.metaKey && !event.altKey) {
    event.preventDefault()
    finder.select()
    finder.focus()
  }
})
byId("finder").addEventListener("submit", event => event.preventDefault())
finder.addEventListener("input", () => { now.shown = more; look({ find: finder.value.trim() }) })
view.addEventListener("change", event => {
  const field = event.target
  if (!(field instanceof HTMLInputElement || field instanceof HTMLSelectElement) || !field.dataset.look) return
  // A standalone channel is listed as a flow, but is filtered with the channel parameter.
  const flow = now.flows.find(f => f.name === field.value)
  if (field.dataset.look === "flow") look(flow && !flow.steps[0].flow ? { channel: flow.name, flow: "" } : { flow: field.value, channel: "" })
  else if (field.dataset.look === "period") look({ period: field.value, since: "", until: "" })
  else if (field.type === "datetime-local") look({ [field.dataset.look]: field.value && new Date(field.value).toISOString() })
  else if (field.dataset.look !== "label") look({ [field.dataset.look]: field.value.replaceAll(" ", "") })
  else {
    const label = field.value.trim()
    field.value = "" // the label becomes a chip, replacing any chip with the same name
    look({ label: [...here().query.getAll("label").filter(other => other.split("=")[0] !== label.split("=")[0]), label] })
  }
})
spaces.addEventListener("change", () => { now.shown = more; look({ namespace: spaces.value }) })
addEventListener("hashchange", arrive)
let width = 0
new ResizeObserver(() => {
  if (view.clientWidth === width) return
  width = view.clientWidth
  draw()
}).observe(view)
document.addEventListener("visibilitychange", () => { if (!document.hidden) refresh() })
new IntersectionObserver(seen => {
  if (seen.some(s => s.isIntersecting) && view.querySelector(".more")) deeds.more(view)
}, { rootMargin: "600px" }).observe(byId("end"))

about().then(session => {
  now.session = session
  byId("place").textContent = session.place
}, () => {})
arrive()
