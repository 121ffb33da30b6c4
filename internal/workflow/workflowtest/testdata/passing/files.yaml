document: {dsl: 1.0.3, namespace: shop, name: files, version: 1.0.0, metadata: {sidestep.dev/keep: reference}}
do:
  - probe:
      call: http
      with: {method: post, endpoint: 'http://films/probe', body: {size: '${ .size }', url: '${ signed_url("2h")[:8] }'}}
      output: {as: $input}
  - cut:
      metadata: {sidestep.dev/keep: reference, sidestep.dev/answers-within: 1h}
      call: http
      with: {method: post, endpoint: 'http://films/cut', body: '${ . }'}
