workflow: ../passing/all.yaml
cases:
  - input: 1
    expects: {}
  - name: b
    calls:
      a: {status: 99}
      b: [{after: 30}, {noAnswer: gone}]
      c: {status: 503, noAnswer: closed}
      d: {id: pay-1}
  - {name: c, expect: {waiting: [a]}}
