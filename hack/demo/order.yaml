# A workflow in the Open Workflow Specification: see docs/workflows/writing.md. The demo puts its shop's address in.
document: {dsl: '1.0.3', namespace: default, name: order, version: '1.0.0', metadata: {sidestep.dev/retry: {retry: 5}}}
do:
  - charge:
      if: .total > 0
      call: http
      with: {method: post, endpoint: 'http://shop/charge', body: '${ . }'}
      output: {as: '$input + {payment: .id}'}
  - deliver:
      try:
        - both:
            fork:
              branches:
                - ship:
                    call: http
                    with: {method: post, endpoint: 'http://shop/ship/{item}'}
                - invoice:
                    call: http
                    with: {method: post, endpoint: 'http://shop/invoice', body: '${ . }'}
            output: {as: '{parcel: .[0].id, invoice: .[1].id}'}
      catch:
        exceptWhen: '$error.type | endswith("/expression")' # a mistake in jq is no reason for a refund
        do:
          - refund:
              call: http
              with: {method: post, endpoint: 'http://shop/refund/{payment}'}
              output: {as: '{refunded: .id}'}
