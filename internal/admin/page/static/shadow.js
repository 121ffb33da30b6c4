// Shows how a shadow service's answers compare with its step's, like "sidestep shadow".

import { h } from "./dom.js"
import { brief, clock, count, percent, place } from "./words.js"

/** @param {Shadow} s */
export function shadow(s) {
  const name = s.shadowName || place(s.shadow)
  const share = s.share < 1 ? `${percent(s.share, 1)} of its events` : "all of its events"
  const own = s.name || "the step"
  /** @type {[string, Times][]} */
  const times = [[own, s.stepTook], [name, s.shadowTook]]
  return h("section", { class: "shadow", "data-key": "shadow" },
    h("h4", null, `${name} gets ${share}, too`),
    h("p", null, `${count(s.compared, "event")} answered by both since ${clock(s.since)}, `,
      s.different ? h("b", { class: "warn" }, `${percent(s.different, s.compared)} differently`) : "none differently",
      s.failed > 0 && `. ${count(s.failed, "event")} not answered by ${name}: ${s.problem}`,
      s.skipped > 0 && `. ${count(s.skipped, "event")} skipped, for want of room`, "."),
    s.compared > 0 && h("table", null,
      h("thead", null, h("tr", null, ["Takes", "half of the calls up to", "99 % up to"].map(text => h("th", { scope: "col" }, text)))),
      h("tbody", null, times.map(([of, took]) => h("tr", null, h("th", { scope: "row" }, of), h("td", null, brief(took.p50Ns / 1e6)), h("td", null, brief(took.p99Ns / 1e6)))))),
    Boolean(s.differences?.length) && h("table", null,
      h("thead", null, h("tr", null, ["Differs in", "Events", "The last one"].map(text => h("th", { scope: "col" }, text)))),
      h("tbody", null, s.differences?.map(d => h("tr", null, h("th", { scope: "row" }, d.at), h("td", null, d.events),
        h("td", null, h("a", { href: `#event?${new URLSearchParams({ id: d.id, source: d.source })}` }, d.id), d.step || d.shadow ? `: ${d.step ?? ""} → ${d.shadow ?? ""}` : ""))))))
}
