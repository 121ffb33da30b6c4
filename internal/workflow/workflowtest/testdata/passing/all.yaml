document:
  dsl: '1.0.3'
  namespace: shop
  name: all
  version: '1.0.0'
  metadata:
    sidestep.dev/env: {SHOP: null}
    sidestep.dev/broker: news
    sidestep.dev/channel: {delivery: {timeout: PT30S, retry: 2}}
    sidestep.dev/targets:
      step: {ref: {apiVersion: serving.knative.dev/v1, kind: Service, name: step}}
      flow: {ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: flow}}
use: {secrets: [bank]}
do:
  - plain: {if: . == "plain", call: http, with: {method: get, endpoint: '${ $env.SHOP + "/x" }', query: {a: 1}}}
  - retried:
      if: . == "retried"
      metadata: {sidestep.dev/retry: {retry: 3, backoffDelay: PT1S}}
      timeout: {after: PT5M}
      call: http
      with: {method: post, endpoint: '${ $env.SHOP }'}
  - elsewhere: {if: . == "elsewhere", call: http, with: {method: get, endpoint: '${ "http://\(.).example" }'}}
  - login: {if: . == "login", call: http, with: {method: get, endpoint: {uri: '${ $env.SHOP }', authentication: {oidc: {use: bank}}}}}
  - api: {if: . == "api", call: openapi, with: {document: {endpoint: 'https://pets.example/api.json'}, operationId: pet, parameters: {id: 7}}}
  - step: {if: . == "step", metadata: {sidestep.dev/answers-within: 1h}, call: event, with: {target: step, event: {type: quote}}}
  - flow: {if: . == "flow", call: event, with: {target: flow, event: {type: quote}}}
  - inner: {if: . == "inner", run: {workflow: {namespace: shop, name: inner, version: '1.0.0', input: {n: 1}}}}
  - detached: {if: . == "detached", run: {await: false, workflow: {namespace: shop, name: inner, version: '1.0.0'}}}
  - early:
      if: . == "early"
      do:
        - pause: {wait: PT1H}
        - hear: {listen: {to: {any: [{with: {type: mine}, correlate: {id: {from: .subject, expect: '${ $workflow.id }'}}}, {with: {type: all}}]}}}
  - wide:
      if: . == "wide"
      metadata: {sidestep.dev/parallel: 2}
      for: {in: '[range(5)]'}
      do: [one: {call: http, with: {method: get, endpoint: '${ $env.SHOP }', query: {n: '${ $item }'}}}]
  - race: {if: . == "race", fork: {compete: true, branches: [a: {set: .field}, b: {wait: P1D}]}}
  - time: {if: . == "time", set: 'now | todate'}
