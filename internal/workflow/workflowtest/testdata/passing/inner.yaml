document: {dsl: '1.0.3', namespace: shop, name: inner, version: '1.0.0', metadata: {sidestep.dev/broker: news}}
do:
  - pause: {wait: P1D}
  - tell: {emit: {event: {with: {type: told, data: '${ . }'}}}}
  - charge: {call: http, with: {method: post, endpoint: 'https://bank.example', body: '${ . }'}}
