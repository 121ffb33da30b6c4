workflow: order.yaml
calls:
  charge: {body: {id: pay-1}}
  deliver/both/ship: {body: {id: parcel-1}}
  deliver/both/invoice: {body: {id: inv-1}}
cases:
  - name: a gift is not charged
    input: {item: lamp, total: 0}
    expect: {output: {parcel: parcel-1, invoice: inv-1}, calls: {charge: {times: 0}}}
  - name: a parcel that cannot be sent is refunded
    input: {item: unicorn, total: 30}
    calls: {deliver/both/ship: [{status: 503}, {status: 409}], deliver/catch/refund: {}}
    expect: {error: {status: 409}, calls: {deliver/catch/refund: {times: 1, request: {path: /refund/pay-1}}}}
---
workflow: nightly.yaml
cases:
  - name: prices are announced after a rest
    secrets: {stock: {token: abcd}}
    calls: {fetch: [{status: 500}, {body: [lamp]}], price: {body: {lamp: 30}}}
    expect:
      calls: {fetch: {request: {headers: {Authorization: Bearer abcd}}}, price: {request: {body: [lamp]}}}
      events: [{type: com.example.prices, data: {lamp: 30}}]
      took: 4h10s
