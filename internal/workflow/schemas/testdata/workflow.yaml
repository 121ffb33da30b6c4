# Each field of the schema is here at least once.
document:
  dsl: '1.0.3'
  namespace: shop
  name: all
  version: '1.0.0'
  title: All
  summary: All fields
  tags: {team: shop}
  metadata:
    example.com/own: 1
    sidestep.dev/env: {SHOP: 'https://shop.example', DAYS: 3}
    sidestep.dev/retry: {retry: 5, backoffPolicy: linear, backoffDelay: PT1S, backoffMax: PT1M, retryAfterMax: PT1M}
    sidestep.dev/broker: news
    sidestep.dev/targets: {step: {ref: {apiVersion: v1, kind: Service, name: step, namespace: shop}, uri: /a, CACerts: '', audience: a}}
    sidestep.dev/allow-hosts: ['*.example']
    sidestep.dev/webhook: {scheme: stripe, secret: hook}
    sidestep.dev/overlap: skip
    sidestep.dev/reply: {uri: '${ $env.SHOP }'}
    sidestep.dev/labels: {customer: '${ .customer }'}
    sidestep.dev/lifecycle: {uri: 'https://sink.example'}
    sidestep.dev/channel:
      durability: calls
      history: {keep: 24h, data: true}
      deduplicate: 24h
      keepDeadLetters: 24h
      shortCircuit: Never
      maxBacklog: 100
      answers: true
      carry: [subject]
      partitions: 2
      kafka: {replicationFactor: 3, retention: 24h}
      delivery:
        {retry: 5, backoffPolicy: linear, backoffDelay: PT1S, backoffMax: PT1M, retryAfterMax: PT1M, timeout: PT5S, format: json,
          deadLetterSink: {uri: 'https://sink.example'}}
schedule: {every: PT1H, cron: '0 3 * * *', on: {one: {with: {type: a, source: b, subject: c}}}, read: data}
do: [a: {wait: {days: 1, hours: 1, minutes: 1, seconds: 1, milliseconds: 1}}]
---
document: {dsl: '1.0.3', namespace: shop, name: calls, version: 1, metadata: {sidestep.dev/targets: {step: {uri: 'https://step.example'}}}}
use:
  secrets: [bank]
  authentications:
    a: {basic: {username: a, password: b}}
    b: {basic: {use: bank}}
    c: {bearer: {token: a}}
    d: {bearer: {use: bank}}
    e:
      oidc: &client
        authority: https://login.example
        grant: client_credentials
        client: {id: a, secret: b, authentication: client_secret_basic}
        request: {encoding: application/json}
        scopes: [a]
        audiences: [a]
        issuers: [a]
    f: {oauth2: {<<: *client, endpoints: {token: /a, revocation: /b, introspection: /c}}}
    g: {oidc: {use: bank}}
    h: {oauth2: {use: bank}}
do:
  - a:
      metadata:
        sidestep.dev/retry: {retry: '3'}
        sidestep.dev/answers-within: 3d
        sidestep.dev/repeatable: 'false'
        sidestep.dev/labels: {outcome: '${ .outcome }'}
        sidestep.dev/limit: {name: a, by: '${ .customer }', rate: 20/s, max-in-flight: 5}
      call: http
      with: {method: post, endpoint: {uri: 'https://a.example', authentication: {use: a}}, headers: {a: b}, query: '${ . }', body: 1, output: raw, redirect: true}
  - b:
      call: openapi
      with: {document: {name: a, endpoint: 'https://a.example'}, operationId: a, parameters: {a: 1}, authentication: {use: a}, output: raw, redirect: true}
  - c: {call: event, with: {target: step, event: {type: a, source: b, subject: c, data: 1}, output: data}}
---
document: {dsl: 1.0, namespace: shop, name: control, version: '1.0.0'}
evaluate: {language: jq, mode: strict}
input: {from: ., schema: {format: json, document: {type: object}}}
output: {as: ., schema: {document: {}}}
timeout: long
schedule: {after: PT1H, on: {any: []}}
use:
  errors: {sorry: {type: 'urn:sorry', status: 409, title: a, detail: b, instance: /c}}
  functions: {same: {set: .}}
  timeouts: {long: {after: P1D}}
  retries:
    a: {when: ., exceptWhen: ., delay: PT1S, backoff: {constant: {}}, limit: {attempt: {count: 1, duration: PT1S}, duration: PT1M}, jitter: {from: PT0S, to: PT1S}}
    b: {backoff: {linear: null}}
    c: {backoff: {exponential: {}}}
do:
  - a: {if: true, call: same, with: 1, input: {from: .}, output: {as: .}, export: {as: ., schema: {document: {}}}, timeout: long, then: continue}
  - b: {switch: [a: {when: ., then: end}]}
  - c: {for: {each: a, in: ., at: b}, while: ., do: [a: {raise: {error: sorry}}]}
  - d: {metadata: {sidestep.dev/parallel: 2}, for: {in: [1]}, do: [a: {emit: {event: {with: {type: a}}}}]}
  - e: {fork: {compete: true, branches: [a: {listen: {to: {any: []}}}, b: {listen: {to: {all: [with: {type: a}]}}}]}}
  - f:
      try: [a: {listen: {to: {one: {with: {type: a}, correlate: {a: {from: .id, expect: 1}}}}, read: raw}}]
      catch:
        errors: {with: {type: a, status: 409, title: a, detail: b, instance: /c}}
        as: e
        when: .
        exceptWhen: .
        retry: a
        do: [a: {run: {workflow: {namespace: shop, name: other, version: '1.0.0', input: 1}, await: false}}]
        then: end
---
document: {dsl: 1.0.3, namespace: shop, name: files, version: 1.0.0, metadata: {sidestep.dev/keep: reference}}
do:
  - a: {metadata: {sidestep.dev/keep: reference}, call: http, with: {method: get, endpoint: 'https://a.example'}}
