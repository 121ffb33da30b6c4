// Lays out a workflow diagram. A task list runs downwards. Nested lists are drawn side by side in their task's frame, or
// stacked if space is short. Jumps ("then" directives) are routed to the right of their list, and loops to the left.

import { directives, indexOf, lineOf, loopOf, successors } from "./outline.js"

/** @typedef {import("./outline.js").TaskNode} TaskNode */
/** @typedef {[number, number]} Point */
/** @typedef {{x: number, y: number, w: number, h: number}} Place */

/**
 * @typedef {object} Layout
 * @property {(Place & {node: TaskNode})[]} boxes
 * @property {Place[]} frames the outer ones first
 * @property {{name: string, points: Point[], tip: boolean, aside?: boolean}[]} lines aside marks an error path
 * @property {{at: Point, text: string}[]} labels
 * @property {(node: TaskNode) => number} heightOf returns the height of a task's box
 */

/** @typedef {{w: number, h: number, put: (middle: number, top: number) => void}} Block */

/** Heights of a box's first line and of each directive row. Keep in sync with style.css. */
export const rows = { first: 30, directive: 20 }

const box = { least: 120, beside: 168, most: 264 }
const gap = { x: 16, y: 24 }
const pad = 12 // padding inside a frame
const rail = 10 // margin for the lines beside stacked lists
const lane = { width: 9, most: 5 }
const door = 30

/**
 * @param {TaskNode[]} top
 * @param {number} room the available width; deeply nested workflows may exceed it
 * @param {Layout["heightOf"]} heightOf
 */
export function layOut(top, room, heightOf) {
  /** @type {Layout} */
  const all = { boxes: [], frames: [], lines: [], labels: [], heightOf }
  const list = listBlock(all, top, room - 4)
  const width = Math.max(room, list.w + 4)
  const middle = Math.round(width / 2)
  const height = door + list.h + door
  all.lines.push({ name: lineOf(top, -1, 0), points: [[middle, 12], [middle, door]], tip: true })
  list.put(middle, door)
  const ends = leaves(top)
  if (ends) all.lines.push({ name: lineOf(top, top.length - 1, top.length), points: [[middle, door + list.h], [middle, height - 13]], tip: true })
  return { ...all, width, height, middle, ends }
}

/**
 * Whether a run can continue past the last task of a list.
 * @param {TaskNode[]} list
 */
const leaves = list => successors(list, list.length - 1).includes(list.length)

/**
 * Returns the directives that jump to a task other than the next. Longer jumps get lanes outside the shorter ones they overlap.
 * @param {TaskNode[]} list
 */
function jumpsOf(list) {
  const jumps = list.flatMap((node, from) => directives(node.task).flatMap(({ then }, row) => {
    const to = then === "end" || then === "exit" ? from + 1 : indexOf(list, from, then)
    return to === from + 1 ? [] : [{ from, to, row, first: Math.min(from, to), last: Math.max(from, to), lane: 1 }]
  })).sort((a, b) => a.last - a.first - (b.last - b.first))
  jumps.forEach((jump, i) => {
    const beside = jumps.slice(0, i).filter(other => other.first <= jump.last && jump.first <= other.last)
    jump.lane = Math.min(lane.most, 1 + Math.max(0, ...beside.map(other => other.lane)))
  })
  return jumps
}

/** @param {number} lanes */
const gutter = lanes => (lanes ? 8 + lanes * lane.width : 0)

/**
 * @param {Layout} all
 * @param {TaskNode[]} list
 * @param {number} room
 * @returns {Block}
 */
function listBlock(all, list, room) {
  const jumps = jumpsOf(list)
  const side = gutter(Math.max(0, ...jumps.map(jump => jump.lane)))
  const blocks = list.map(node => (node.lists.length ? frameBlock : boxBlock)(all, node, room - 2 * side))
  const tops = [0]
  for (const block of blocks) tops.push(tops[tops.length - 1] + block.h + gap.y)
  return {
    w: Math.max(...blocks.map(block => block.w)) + 2 * side,
    h: tops[list.length] - gap.y,
    put(middle, top) {
      blocks.forEach((block, i) => {
        block.put(middle, top + tops[i])
        if (i + 1 === list.length || !successors(list, i).includes(i + 1)) return
        all.lines.push({ name: lineOf(list, i, i + 1), points: [[middle, top + tops[i] + block.h], [middle, top + tops[i + 1]]], tip: true })
      })
      for (const { from, to, row, first, last, lane } of jumps) {
        const out = top + tops[from] + (list[from].lists.length ? blocks[from].h - 16 : firstRow(all, list[from]) + (row + 0.5) * rows.directive)
        const into = top + tops[to] + rows.first / 2
        const end = middle + (list[to].lists.length ? headWidth(blocks[to].w) : blocks[to].w) / 2
        const passed = blocks.slice(first, to > from ? last : last + 1) // a forward jump does not pass its target's frame
        const x = Math.max(end, ...passed.map(block => middle + block.w / 2)) + gutter(lane)
        all.lines.push({ name: lineOf(list, from, to), points: [[middle + blocks[from].w / 2, out], [x, out], [x, into], [end, into]], tip: true })
      }
    },
  }
}

/**
 * Returns the vertical offset of the directive rows, which are at the bottom of a task's box.
 * @param {Layout} all
 * @param {TaskNode} node
 */
const firstRow = (all, node) => all.heightOf(node) - directives(node.task).length * rows.directive - 5

/**
 * @param {Layout} all
 * @param {TaskNode} node
 * @param {number} room
 * @returns {Block}
 */
function boxBlock(all, node, room) {
  const w = 2 * Math.floor(Math.max(box.least, Math.min(box.most, room)) / 2)
  const h = all.heightOf(node)
  return { w, h, put: (middle, top) => { all.boxes.push({ node, x: middle - w / 2, y: top, w, h }) } }
}

/** @param {number} frame the frame's width */
const headWidth = frame => Math.min(box.most, frame - 2 * pad - 12)

/**
 * Returns how many boxes wide a list is, given unlimited space.
 * @param {TaskNode[]} list
 * @returns {number}
 */
const breadth = list => Math.max(1, ...list.map(node => node.lists.reduce((sum, inner) => sum + breadth(inner), 0)))

/**
 * Returns the width of each list when drawn side by side, or null if they do not fit.
 * @param {TaskNode[][]} lists
 * @param {number} room
 */
function shares(lists, room) {
  const free = room - 2 * pad - (lists.length - 1) * gap.x
  const wants = lists.map(breadth)
  const each = free / wants.reduce((sum, n) => sum + n)
  if (lists.length === 1 || each >= box.beside) return wants.map(n => n * each)
  return free / lists.length >= box.most ? lists.map(() => free / lists.length) : null
}

/**
 * Lays out a task with nested lists. Its box sits on the top edge of the frame around them.
 * @param {Layout} all
 * @param {TaskNode} node
 * @param {number} room
 * @returns {Block}
 */
function frameBlock(all, node, room) {
  const { lists, task } = node
  const head = all.heightOf(node)
  const beside = shares(lists, room)
  const blocks = lists.map((list, i) => listBlock(all, list, beside ? beside[i] : room - 2 * (pad + rail)))
  const fan = lists.length > 1 ? 14 : 0 // vertical space for lines to split and to merge
  const between = 2 * fan + gap.y
  const inner = beside
    ? { w: blocks.reduce((sum, block) => sum + block.w + gap.x, -gap.x), h: Math.max(...blocks.map(block => block.h)) }
    : { w: Math.max(...blocks.map(block => block.w)) + 2 * rail, h: blocks.reduce((sum, block) => sum + block.h + between, -between) }
  const w = inner.w + 2 * pad
  const h = head + fan + gap.y + inner.h + fan + pad
  return {
    w, h,
    put(middle, top) {
      const [left, right, edge, bottom] = [middle - w / 2, middle + w / 2, top + rows.first / 2, top + h]
      const [parts, meets] = [top + head + fan, bottom - pad]
      all.frames.push({ x: left, y: edge, w, h: bottom - edge })
      all.boxes.push({ node, x: middle - headWidth(w) / 2, y: top, w: headWidth(w), h: head })
      if (task.kind === "for") {
        all.lines.push({ name: loopOf(task), points: [[middle, bottom], [left, bottom], [left, edge], [middle - headWidth(w) / 2, edge]], tip: true })
      }
      let [x, y] = [left + pad, parts + gap.y]
      blocks.forEach((block, i) => {
        const list = lists[i]
        const at = beside ? x + block.w / 2 : middle
        const end = y + block.h
        const aside = list[0].task.list === "catch.do"
        /** @type {Point[]} */
        const down = beside || i === 0 ? [[at, parts]] : [[left + rail, parts], [left + rail, y - gap.y], [at, y - gap.y]]
        /** @type {Point[]} */
        const on = beside || i + 1 === lists.length ? [[at, meets]] : [[at, end + fan], [right - rail, end + fan], [right - rail, meets]]
        all.lines.push({ name: lineOf(list, -1, 0), points: [[middle, top + head], [middle, parts], ...down, [at, y]], tip: true, aside })
        if (aside) all.labels.push({ at: [beside ? (middle + at) / 2 : (left + at) / 2, y - gap.y], text: "on error" })
        block.put(at, y)
        if (leaves(list)) {
          all.lines.push({ name: lineOf(list, list.length - 1, list.length), points: [[at, end], ...on, [middle, meets], [middle, bottom]], tip: false, aside })
        }
        if (beside) x += block.w + gap.x
        else y = end + between
      })
    },
  }
}
