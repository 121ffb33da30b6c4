workflow: all.yaml
name: all
with: [inner.yaml]
documents: {'https://pets.example/api.json': api.json}
env: {SHOP: 'https://shop.example'}
cases:
  - name: a case has its own env
    input: plain
    env: {SHOP: 'http://staging.example:81'}
    calls: {plain: {body: {n: 1.0, big: 12345678901234567890}}}
    expect:
      output: {n: 1, big: 12345678901234567890}
      calls: {plain: {request: {method: get, url: 'http://staging.example:81/x?a=1', path: /x, query: {a: 1}, headers: {Authorization: null}}}}
  - {name: a text, input: plain, calls: {plain: {body: hello}}, expect: {output: hello}}
  - {name: bytes, input: plain, calls: {plain: {base64: /w==}}, expect: {output: /w==}}
  - name: gzip
    input: plain
    calls: {plain: {headers: {Content-Type: application/json, Content-Encoding: gzip}, base64: H4sIAAAAAAACA4s2jAUAuDIvTAMAAAA=}}
    expect: {output: [1]}
  - {name: a closed connection, input: plain, calls: {plain: {noAnswer: closed}}, expect: {error: {detail: 'connection closed before an answer: EOF'}}}
  - {name: broken JSON, input: plain, calls: {plain: {headers: {Content-Type: application/json}, body: '{'}}, expect: {error: {type: validation}}}
  - {name: no connection, input: plain, calls: {plain: {noAnswer: refused}}, expect: {error: {status: 503}, calls: {plain: {times: 3}}, took: 600ms}}
  - {name: a 500 is final, input: plain, calls: {plain: [{status: 500, body: oops}]}, expect: {error: {status: 500, detail: oops, task: plain}}}
  - {name: too slow, input: plain, calls: {plain: [{after: 31s}]}, expect: {error: {type: timeout}, took: 30s}}
  - name: pauses grow, and obey Retry-After
    input: retried
    calls: {retried: [{status: 500}, {noAnswer: timeout}, {status: 429, headers: {Retry-After: 60}}, {}]}
    expect: {calls: {retried: {requests: [{after: 0s}, {after: 1s}, {after: 33s}, {after: 93s}]}}}
  - name: the timeout is for all attempts
    input: retried
    calls: {retried: {status: 503, headers: {Retry-After: 200}}}
    expect: {error: {type: timeout}, took: 5m, calls: {retried: {times: 2}}}
  - name: a 409 after a lost answer is no result
    input: retried
    calls: {retried: [{noAnswer: closed}, {status: 409}, {status: 409, after: 29s}, {status: 409, after: 29s}]}
    expect: {error: {status: 409}, calls: {retried: {times: 4}}, took: {min: 1m, max: 2m}}
  - {name: hosts are checked, input: elsewhere, expect: {error: {type: configuration}}}
  - name: a login gets a token, which is masked
    input: login
    secrets: {bank: {authority: 'https://shop.example', client.id: me, client.secret: hush-hush}}
    calls: {login: {body: {echo: test-token}}}
    expect: {output: {echo: '***'}, calls: {login: {request: {headers: {Authorization: Bearer test-token}}}}}
  - {name: a secret is not granted, input: login, secrets: {bank: null}, expect: {error: {status: 403}}}
  - {name: OpenAPI, input: api, calls: {api: {}}, expect: {calls: {api: {request: {url: 'https://pets.example/pets/7'}}}}}
  - {name: a step, input: step, calls: {step: {body: [1]}}, expect: {output: [1], calls: {step: {request: {headers: {ce-type: quote}, body: step}}}}}
  - {name: a late body, input: step, calls: {step: {later: {after: 59m, body: {a: 1, b: 2}}}}, expect: {outputHas: {a: 1, c: null}}}
  - {name: a late failure, input: step, calls: {step: {later: {failed: sorry}}}, expect: {error: {status: 500, detail: sorry}}}
  - name: an answer after the promised time
    input: step
    calls: {step: {headers: {Sidestep-Answer-Within: 5m}, later: {after: 6m, choice: ok}}}
    expect: {error: {type: timeout}, took: 5m}
  - {name: a flow fails, input: flow, calls: {flow: {after: 2d, error: {status: 409, title: Sold out}}}, expect: {error: {title: Sold out}, took: 2d}}
  - {name: an inner workflow is answered for, input: inner, calls: {inner: {body: 5}}, expect: {output: 5, took: 0s, events: []}}
  - {name: an inner workflow runs, input: inner, calls: {inner/charge: {body: 6}}, expect: {output: 6, took: 1d, events: [{type: told, data: {n: 1}}]}}
  - {name: it outlives its starter, input: detached, calls: {detached/charge: {}}, expect: {took: 0s, calls: {detached/charge: {times: 1}}}}
  - name: only a correlated event may come early, by ten minutes
    input: early
    id: mine
    events:
      - {after: 49m, type: mine, attributes: {subject: mine}, data: 1}
      - {after: 51m, type: all, data: 2}
      - {after: 52m, type: mine, attributes: {subject: mine}, data: 3}
    expect: {output: [3], took: 1h}
  - {name: an event comes as the listen begins, input: early, events: [{after: 1h, type: all, data: 2}], expect: {output: [2]}}
  - {name: it still waits, input: early, stopAfter: 2h, expect: {waiting: [early/hear], took: 2h}}
  - {name: calls overlap, input: wide, calls: {wide/one: {after: 10s}}, expect: {took: 30s}}
  - name: an answer is for one request
    input: wide
    calls: {wide/one: [{to: {query: {n: 3}}, body: 3}, {}, {}, {}, {}]}
    expect: {output: [null, null, null, 3, null]}
  - {name: a branch may lose by its expression, input: race, expect: {mayLose: [race/a], took: 1d}}
  - {name: the clock is set, input: time, start: 2031-05-01T12:00:00+02:00, expect: {output: 2031-05-01T10:00:00Z}}
