# STEPS is the address of the stage's steps.
document:
  dsl: '1.0.3'
  namespace: shop
  name: checkout
  version: '1.0.0'
  metadata:
    sidestep.dev/channel: {history: {data: true}}
    sidestep.dev/labels: {customer: '${ .customer }'}
do:
  - check: {call: http, with: {method: post, endpoint: 'STEPS/check', body: '${ . }'}}
  - review: {if: .total > 1000, wait: P1D}
  - pay:
      try:
        - charge:
            metadata: {sidestep.dev/retry: {retry: 2, backoffDelay: PT0.05S}}
            call: http
            with: {method: post, endpoint: 'STEPS/bank', body: {card: '${ .card }'}}
            output: {as: '${ $input + . }'}
      catch:
        errors: {with: {status: 402}}
        do:
          - decline: {raise: {error: {type: 'https://shop.example/declined', status: 402, title: Card declined}}}
  - tax: {set: '${ . + {tax: (.total / 5)} }'}
  - ship: {call: http, with: {method: post, endpoint: 'STEPS/crop', body: '${ . }'}}
