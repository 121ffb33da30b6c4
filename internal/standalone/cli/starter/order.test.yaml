# yaml-language-server: $schema=.sidestep/test.json
workflow: order.yaml
cases:
  - name: an order is charged and shipped
    input: {item: lamp, total: 30}
    calls:
      charge: {body: {id: pay-1}}
      ship: [{status: 503}, {body: {id: parcel-1}}] # one answer for each attempt
    expect:
      output: {payment: pay-1, parcel: parcel-1}
      calls:
        charge: {times: 1, request: {body: {amount: 30}}}
  - name: nothing is shipped if the card is declined
    input: {item: lamp, total: 30}
    calls:
      charge: {status: 402}
    expect:
      error: {status: 402, task: charge}
      calls:
        ship: {times: 0}
