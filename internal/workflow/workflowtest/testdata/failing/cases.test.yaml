workflow: ../passing/all.yaml
env: {SHOP: 'https://shop.example'}
cases:
  - {name: no answer, input: plain, expect: {error: {}}}
  - {name: too few answers, input: plain, calls: {plain: [{status: 503}]}}
  - {name: unknown tasks, calls: {plian: {}}, expect: {calls: {one: {times: 0}}}}
  - name: differences
    input: plain
    calls: {plain: {after: 1s, body: {a: [1, 2], b: x, id: 12345678901234567890}}}
    expect:
      output: {a: [1, 3], c: null, id: 12345678901234567891}
      calls: {plain: {times: 2, request: {query: {a: 2}}}, step: {request: {}}}
      events: [{type: told}]
      took: 2s
  - {name: an error that is not expected, input: plain, calls: {plain: {status: 404}}}
  - {name: another error, input: plain, calls: {plain: {status: 404}}, expect: {error: {type: timeout}}}
  - {name: no error, expect: {error: {status: 404}}}
  - {name: no event, input: early}
  - {name: no secret, input: login}
  - {name: no document, input: api}
  - {name: no inner workflow, input: inner}
  - {name: no link, input: plain, calls: {plain: {later: {choice: a}}}}
  - {name: no such choice, input: step, calls: {step: {headers: {Sidestep-Answer-Choices: 'a, b'}, later: {choice: c}}}}
  - {name: a mistake in a competing branch, input: race}
  - {name: a misspelt value, env: {SHOPS: x}}
