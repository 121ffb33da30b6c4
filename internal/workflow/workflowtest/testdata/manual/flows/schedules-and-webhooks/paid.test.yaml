workflow: paid.yaml
calls: {ship: {}}
cases:
  - {name: a payment ships, input: {type: payment_intent.succeeded, data: {object: {id: pi_1}}}, expect: {calls: {ship: {request: {body: {id: pi_1}}}}}}
  - {name: other events do not, input: {type: customer.created}, expect: {calls: {ship: {times: 0}}}}
