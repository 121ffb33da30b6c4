workflow: remind.yaml
cases:
  - name: staging reminds sooner
    env: {MAIL: 'https://mail.example', DAYS: 0.5}
    calls: {send: {}}
    expect: {calls: {send: {requests: [{after: 12h, url: 'https://mail.example/send'}]}}}
