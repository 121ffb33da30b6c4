workflow: unnamed.yaml
cases:
  - {name: lifecycle events are not the Broker's, input: {total: 30}, expect: {output: {paid: 30}, events: []}}
