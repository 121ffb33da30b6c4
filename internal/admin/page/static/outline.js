// Builds the tree of a workflow's tasks, and works out which transitions runs have taken.

/**
 * @typedef {object} TaskNode
 * @property {Task} task
 * @property {TaskNode[][]} lists the nested task lists: one per branch, or the try and catch blocks
 */

/**
 * @param {Task[]} tasks
 * @returns {TaskNode[]} the top-level task list
 */
export function treeOf(tasks) {
  /** @type {TaskNode[][]} */
  const top = []
  /** @type {Map<string, TaskNode[][]>} */
  const within = new Map([["", top]])
  for (const task of tasks) {
    /** @type {TaskNode} */
    const node = { task, lists: [] }
    const lists = within.get(task.parent ?? "") ?? []
    const last = lists.at(-1)
    if (last?.[0].task.list === task.list && task.list !== "fork.branches") last.push(node)
    else lists.push([node])
    within.set(task.path, node.lists)
  }
  return top[0] ?? []
}

/**
 * Returns a task's flow directives: its switch cases and its own "then".
 * @param {Task} task
 * @returns {{name: string, then: string}[]}
 */
export const directives = task => [...task.cases ?? [], ...(task.then && task.then !== "continue" ? [{ name: "then", then: task.then }] : [])]

/**
 * Returns the indexes of the tasks that can follow task i. list.length stands for the end of the list.
 * @param {TaskNode[]} list
 * @param {number} i -1 for the start of the list
 * @returns {number[]}
 */
export function successors(list, i) {
  const task = list[i]?.task
  if (!task) return [0]
  const chosen = task.kind === "raise" ? [] : (task.cases ?? []).map(one => one.then)
  if (task.kind !== "raise" && !task.cases?.some(one => one.default)) chosen.push(task.then || "continue")
  if (task.conditional) chosen.push("continue")
  return [...new Set(chosen.filter(then => then !== "end").map(then => indexOf(list, i, then)))]
}

/**
 * @param {TaskNode[]} list
 * @param {number} i the index of the task with the directive
 * @param {string} then
 */
export const indexOf = (list, i, then) => (then === "continue" ? i + 1 : then === "exit" ? list.length : list.findIndex(node => node.task.name === then))

/**
 * Returns the ID of the line between two positions in a list.
 * @param {TaskNode[]} list
 * @param {number} from
 * @param {number} to
 */
export const lineOf = (list, from, to) => `${from} ${to} ${list[0].task.path}`

/** @param {Task} task */
export const loopOf = task => `loop ${task.path}`

/**
 * Calls visit for each list in the tree, along with its enclosing task.
 * @param {TaskNode[]} list
 * @param {(list: TaskNode[], around?: TaskNode) => void} visit
 * @param {TaskNode} [around]
 */
function eachList(list, visit, around) {
  visit(list, around)
  for (const node of list) for (const inner of node.lists) eachList(inner, visit, node)
}

/**
 * Returns the lines between two tasks that ran consecutively, passing through any skipped conditional tasks.
 * @param {TaskNode[]} list
 * @param {number} from
 * @param {number} to
 */
function linesBetween(list, from, to) {
  const first = Math.max(...successors(list, from).filter(i => i <= to && list.slice(i, to).every(node => node.task.conditional)))
  if (first < 0) return []
  return [lineOf(list, from, first), ...list.slice(first, to).map((_, n) => lineOf(list, first + n, first + n + 1))]
}

/**
 * Returns the lines that connect two busy tasks.
 * @param {TaskNode[]} top
 * @param {(task: Task) => boolean} busy
 */
export function busyLines(top, busy) {
  /** @type {Set<string>} */
  const lines = new Set()
  eachList(top, (list, around) => {
    const ends = list.flatMap((node, i) => (busy(node.task) ? [i] : []))
    if (!ends.length) return
    if (around) lines.add(loopOf(around.task))
    for (const from of [-1, ...ends]) {
      for (const first of successors(list, from)) {
        const to = ends.find(i => i >= first) ?? list.length
        for (const line of linesBetween(list, from, to)) lines.add(line)
      }
    }
  })
  return lines
}

/**
 * The lines that one run has taken.
 * @param {TaskNode[]} top
 * @param {Begun[]} begun the tasks that the run started, in order
 * @param {(list: TaskNode[], around?: TaskNode) => boolean} isOver whether the run has come to the end of a list that it has entered
 */
export function takenLines(top, begun, isOver) {
  /** @type {Set<string>} */
  const lines = new Set()
  eachList(top, (list, around) => {
    const places = new Map(list.map((node, i) => [node.task.path, i]))
    const own = begun.filter(one => places.has(one.task))
    if (!own.length) return
    const way = [-1, ...own.map(one => places.get(one.task) ?? 0), ...(isOver(list, around) ? [list.length] : [])]
    way.slice(1).forEach((to, n) => linesBetween(list, way[n], to).forEach(line => lines.add(line)))
    const rounds = own.filter(one => one.task === own[0].task).reduce((sum, one) => sum + one.times, 0)
    if (around && rounds > 1) lines.add(loopOf(around.task))
  })
  return lines
}
