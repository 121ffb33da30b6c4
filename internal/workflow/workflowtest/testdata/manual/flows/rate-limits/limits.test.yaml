workflow: unnamed.yaml
cases:
  - {name: a 429 pauses the call, input: {customer: 7}, calls: {embed: [{status: 429, headers: {Retry-After: 2}}, {body: [1]}]}, expect: {output: [1], took: 2s}}
