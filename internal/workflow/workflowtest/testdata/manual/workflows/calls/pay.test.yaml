workflow: pay.yaml
secrets: {payments: {token: abcd}, chat: {path: T1/B2}}
cases:
  - name: the receipt is archived
    input: {id: 7, total: 30, receipt: JVBERg==}
    calls: {pay/charge: {}, pay/archive: {}}
    expect: {calls: {pay/charge: {request: {body: 'amount=30&metadata%5Border%5D=7'}}, pay/archive: {times: 1}}}
  - name: the chat hears why a card is declined
    input: {id: 7, total: 30}
    calls: {pay/charge: {status: 402, body: {error: {code: expired}}}, pay/catch/tell: {}}
    expect: {calls: {pay/catch/tell: {request: {path: /services/T1/B2, body: {text: expired}}}}}
