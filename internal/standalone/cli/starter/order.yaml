# yaml-language-server: $schema=.sidestep/workflow.json
document:
  dsl: '1.0.3'
  namespace: shop
  name: order
  version: '1.0.0'
  metadata:
    sidestep.dev/env: {SHOP: 'http://127.0.0.1:9400'}
    sidestep.dev/retry: {retry: 5}
do:
  - charge:
      call: http
      with: {method: post, endpoint: '${ $env.SHOP + "/charge" }', body: {amount: '${ .total }'}}
      output: {as: '$input + {payment: .id}'}
  - ship:
      call: http
      with: {method: post, endpoint: '${ $env.SHOP + "/ship" }', body: {item: '${ .item }'}}
      output: {as: '{payment: $input.payment, parcel: .id}'}
