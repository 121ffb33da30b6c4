// Response types of the admin API. The fields are documented in internal/admin/adminapi.

interface Step {
  flow?: string
  kind?: string
  channel: string
  subscription?: string
  name?: string
  callsFlow?: string
  workflow?: boolean
  history?: boolean
  destination?: string
  reply?: string
  deadLetterSink?: string
  filter?: string
  shadow?: string
  url?: string
  perKey?: boolean
  backend?: string
  movesTo?: string
  lag: number
  oldest?: string
  attempts?: number
  passed?: number
  arrived?: number
  waiting: number
  later?: number
  unanswered?: number
  unjoined?: number
  limited?: number
  inFlight: number
  deadLetters: number
  paused: boolean
  circle?: string
  servers?: { target?: string, byUrl?: string, warning?: string, pods?: { name: string, calls: number, rate: number, leftOut?: string }[] }[]
  standIn?: string
  stream?: { problem?: { reason: string, message: string }, lag?: number, records?: number, expired?: number, warning?: string }
  notReady?: string
  editRefused?: string
  problem?: string
}

interface Activity {
  channel: string
  subscription: string
  seconds: number
  calls: number
  failed: number
  inPod: number
  direct: number
  tookNs: number
  recent: number[]
  pod?: string
  problem?: string
}

interface Attempt {
  channel: string
  subscription: string
  id: string
  source: string
  type: string
  /** Missing while the call waits for a slot. */
  storedFor?: string
  because?: string
  attempt: number
  since: string
  until?: string
}

interface Hour {
  channel: string
  subscription: string
  last: string
  calls: number[]
  failed: number[]
  lag: number[]
}

interface Times {
  p50Ns: number
  p99Ns: number
}

interface Join {
  subscription: string
  parts?: string[]
  by?: string
  withinNs?: number
  continues?: boolean
  answersWithinNs?: number
  workflow?: boolean
  unknown?: boolean
  keys: number
  waits?: Wait[]
}

interface Wait {
  key: string
  id: string
  runId?: string
  until: string
  parts: { name: string, outcome: string }[]
  late?: string
}

interface Shadow {
  subscription: string
  shadow: string
  share: number
  name?: string
  shadowName?: string
  since: string
  compared: number
  different: number
  failed: number
  skipped: number
  problem?: string
  stepTook: Times
  shadowTook: Times
  differences?: { at: string, events: number, id: string, source: string, step?: string, shadow?: string }[]
}

interface Workflow {
  channel: string
  subscription: string
  tasks: Task[]
  seconds: number
  activity?: Record<string, { begun?: number, calls?: number, failed?: number, tookNs?: number, faults?: number, underWay?: number }>
  stored?: Record<string, { waiting?: number, deadLetters?: number }>
  partly?: boolean
  /** Filled in by the page, not by the API. */
  versions?: Count[]
}

interface Task {
  path: string
  name: string
  parent?: string
  list: string
  kind: string
  calls?: string
  conditional?: boolean
  competes?: boolean
  retries?: boolean
  parallel?: number
  then?: string
  cases?: { name: string, then: string, default?: boolean }[]
}

interface Begun {
  task: string
  times: number
}

interface Hop {
  round?: string
  sent?: string
  start: string
  tookNs: number
  id: string
  source: string
  type: string
  trace?: string
  bytes: number
  reference?: boolean
  leg: string
  travel: string
  namespace: string
  channel: string
  subscription: string
  dest: string
  attempt: number
  status: number
  error?: string
  answer?: string
  coldStartNs?: number
  queuedNs?: number
  slow?: boolean
  pauseNs?: number
  answered?: boolean
  answerId?: string
  answerSource?: string
  pod?: string
  spilled?: string
  why?: string
  underWay?: boolean
  step?: string
  task?: string
  began?: Begun[]
  final?: boolean
  abandoned?: boolean
  runId?: string
  runSource?: string
  late?: boolean
  ending?: string
  workflowId?: string
  due?: string
  omitted?: number
  input?: Datum
  output?: Datum
}

interface Now {
  name?: string
  covered?: boolean
  state: string
  text: string
  since: string
  next?: string
  until?: string
  because?: string
  step?: string
  subscription?: string
  tasks?: string[]
  letter?: string
  letterSource?: string
  wakes?: boolean
  leftOut?: string[]
  caught?: string[]
}

interface Way {
  hops: Hop[] | null
  underWay?: Hop[]
  now?: Now[]
  cut?: boolean
  run?: ToldRun
  folded?: { hops: Hop[], text: string }
  inner?: { of: string, round?: string, sent?: string, folded?: boolean }
}

interface Seen {
  since: string
  bytes: number
  maxBytes: number
  sample: number
  events: Way[] | null
  stored?: Now[]
  innerRuns?: Now[]
  older?: string
  reach?: Reach
  more?: boolean
  next?: string
}

interface Summary {
  namespace: string
  flow: string
  run: string
  id: string
  source: string
  type?: string
  kind?: string
  version?: string
  labels?: Record<string, string>
  status: string
  error?: { type?: string, status?: number, title?: string, task?: string }
  started: string
  ended?: string
  calls: number
  retries?: number
  cursor?: string
}

interface ToldRun extends Summary {
  round?: string
  item?: string
  tasks?: Task[]
  hasData?: boolean
  input?: Datum
  output?: Datum
}

interface Datum {
  body?: string
  cut?: boolean
  size?: number
}

interface Count {
  status: string
  runs: number
  from?: string
  namespace?: string
  flow?: string
  definition?: string
  version?: string
}

interface Gap {
  flow?: string
  from: string
  until: string
  reason?: string
}

interface Reach {
  oldest?: string
  trimmed?: string
  gaps?: Gap[]
  bytes: number
  maxBytes: number
  off?: string
  away?: string
}

interface Run {
  id: string
  source: string
  entry: string
  flow?: string
  channel: string
  step: string
  tasks?: string[]
  reason: string
  because?: string
  since: string
  until?: string
  missing?: string[]
  cursor: string
}

interface DeadLetter {
  channel: string
  subscription: string
  id: string
  source: string
  type: string
  runId?: string
  time: string
  attempts: number
  status: number
  cause: string
  reason: string
  why?: string
  step?: string
  task?: string
  answer?: string
  destination: string
  answered?: boolean
  cursor: string
  attributes?: Record<string, string>
  contentType?: string
  bytes?: number
  data?: string
  dataError?: string
  stepRemoved?: boolean
  runSource?: string
  state?: { input: string, context: string, cut?: boolean, error?: string }
}

interface Progress {
  of: number
  looked: number
  done: number
  failed?: number
  why?: string
  orderLost?: boolean
  over?: boolean
  error?: string
}

interface Session {
  token: string
  payloads: boolean
  place: string
}

/** A step with what it did in the last minute. */
interface BusyStep extends Omit<Step, "attempts"> {
  name: string
  rate: number
  calls: number
  failed: number
  took: number
  recent: number[]
  inPod: number
  direct: number
  pod: string
  lastFailure: string
  /** Calls that have been in flight for at least a second, longest first. */
  attempts: Attempt[]
  /** The number of calls that have waited that long for a slot. */
  queued: number
}

/** Severity: 0 is healthy, 1 is a warning, and 2 needs attention. */
type Level = 0 | 1 | 2

interface Flow {
  name: string
  kind: string
  namespace: string
  steps: BusyStep[]
  level: Level
  notes: string[]
}
