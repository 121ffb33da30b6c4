workflow: report.yaml
cases:
  - name: the report outlasts an outage
    input: {time: 2030-01-01T01:30:00Z}
    calls: {report: [{noAnswer: refused}, {status: 500}, {}]}
    expect: {calls: {report: {times: 3, request: {body: {time: 2030-01-01T01:30:00Z}}}}}
