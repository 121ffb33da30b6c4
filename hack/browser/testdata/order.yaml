# 30 tasks. "ship" and "notify" are each in two lists. STEPS is the address of the stage's steps.
document: {dsl: '1.0.3', namespace: shop, name: order, version: '1.0.0'}
use:
  functions:
    step:
      call: http
      with:
        method: post
        endpoint: {uri: 'STEPS/{to}', authentication: {bearer: {token: SECRET}}}
do:
  - read: {set: '${ . }', export: {as: .}}
  - check: {call: step, with: {to: check}}
  - decide:
      switch:
        - free: {when: $context.total == 0, then: deliver}
        - small: {when: $context.total < 1000, then: price}
  - approval:
      fork:
        compete: true
        branches:
          - remind:
              do:
                - ask: {call: step, with: {to: mail}}
                - patience: {wait: PT4H}
          - expire: {wait: P2D}
  - price:
      for: {in: '[1, 2, 3]'}
      metadata: {sidestep.dev/parallel: 4}
      do:
        - quote: {call: step, with: {to: price}}
        - discount: {if: $context.total > 100, set: {percent: 5}}
  - charge:
      metadata: {sidestep.dev/repeatable: "false"}
      call: http
      with: {method: post, endpoint: 'STEPS/charge'}
  - deliver:
      try:
        - prepare:
            fork:
              branches:
                - parcel:
                    do:
                      - pack: {call: step, with: {to: crop}}
                      - ship: {call: step, with: {to: ship}}
                - invoice: {call: step, with: {to: read}}
                - notify: {call: step, with: {to: mail}}
      catch:
        do:
          - refund: {call: step, with: {to: refund}}
          - notify: {call: step, with: {to: text}}
          - <b>urgent:
              if: $context.urgent
              do:
                - ship: {call: step, with: {to: ship}}
          - refuse: {raise: {error: {type: 'https://shop.example/not-delivered', status: 409, title: Not delivered}}}
  - track: {call: step, with: {to: label}}
  - count: {set: '${ $context + {looks: ($context.looks + 1)} }', export: {as: .}}
  - arrived:
      switch:
        - not yet: {when: .looks < 2, then: track}
  - announce: {emit: {event: {with: {type: order.delivered}}}}
  - archive: {call: step, with: {to: index}}
  - result: {set: {delivered: true}}
