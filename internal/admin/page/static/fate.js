// Helpers that classify and describe hops and dead letters. An event's current state comes from the API.

import { age, clock, since } from "./words.js"

/** @param {Hop} hop */
export const failed = hop => !hop.underWay && (Boolean(hop.error) || hop.status < 200 || hop.status > 299)

/** @param {Hop} hop */
export const ended = hop => Date.parse(hop.start) + hop.tookNs / 1e6

/**
 * Returns all hops of an event, with those in flight last.
 * @param {Way} way
 */
export const hopsOf = way => [...way.hops ?? [], ...way.underWay ?? []]

/**
 * Whether the hop records the effect of a flow edit rather than a delivery attempt.
 * @param {Hop} hop
 */
export const meetsEdit = hop => hop.ending === "left-out" || hop.ending === "way-ended"

/**
 * Whether the hop records the failure of a workflow run. The call that caused it is a separate hop.
 * @param {Hop} hop
 */
const endsRun = hop => hop.leg === "step" && Boolean(hop.final && (hop.task || hop.workflowId))

/** @param {Hop} hop */
export const isCall = hop => !hop.ending && !endsRun(hop) && (hop.dest.includes("://") || (hop.leg === "step" && Boolean(hop.task)))

/**
 * Whether the hop was to a channel, rather than to an address.
 * @param {Hop} hop
 */
export const stores = hop => !hop.dest.includes("://") && !meetsEdit(hop) && !isCall(hop) && !endsRun(hop)

/**
 * Whether the hop stored a dead letter in the channel's side log because there is no sink.
 * @param {Hop} hop
 */
export const isKept = hop => hop.leg === "dead-letter" && stores(hop) && hop.dest.includes("//")

/**
 * Describes why an event is in its current state, and what happens next.
 * @param {Now} now
 */
export const further = now => [
  now.because && `: ${now.because}`,
  now.next && !now.text.startsWith("due at") && now.step !== "a removed step" && (since(now.next) < 0 ? `. The next attempt is in ${age(-since(now.next))}` : ". The next attempt is due"),
  now.until && since(now.until) < 0 && `. ${now.wakes ? "It goes on by itself" : "Its timeout ends"} in ${age(-since(now.until))}, at ${clock(now.until)}`,
  ...(now.leftOut ?? []).map(name => (name === "a removed step" ? ". A removed step was left out" : `. The removed step ${name} was left out`)),
].filter(Boolean).join("")

/**
 * Returns a short reason why an event was dead-lettered.
 * @param {DeadLetter} letter
 */
export const reason = letter => letter.why || (letter.status ? `answered ${letter.status}` : letter.cause)

/** @param {DeadLetter} letter */
export const ageOf = letter => age(since(letter.time))
