workflow: approval.yaml
calls: {decide/approve: {later: {after: 2d, choice: approved}}}
cases:
  - {name: approved, input: {order: 7}, expect: {output: {answer: approved}}}
  - {name: cancelled first, input: {order: 7}, events: [{after: 1d, type: com.example.cancelled, data: {order: 7}}], expect: {output: {answer: cancelled}}}
  - {name: the approval fails, input: {order: 7}, calls: {decide/approve: {status: 400}}, expect: {error: {type: timeout}, took: 3d}}
