workflow: checkout.yaml
cases:
  - {name: paid, input: {customer: 7, total: 100}, expect: {output: {paid: 100}}}
  - {name: declined, input: {customer: 7, total: 250}, expect: {error: {title: Declined, task: decline}}}
