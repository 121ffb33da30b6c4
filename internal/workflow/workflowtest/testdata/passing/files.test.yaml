workflow: files.yaml
calls: {probe: {body: {}}}
cases:
  - name: a text stands for the file
    input: film
    attributes: {datacontenttype: video/mp4}
    calls: {cut: {body: short}}
    expect:
      calls:
        probe: {request: {body: {size: 4, url: 'https://'}}}
        cut: {request: {headers: {content-type: video/mp4}, body: ZmlsbQ==}}
      output: short
  - name: a late answer is a file too
    input: film
    calls: {cut: {later: {after: 1m, body: {a: 1}}}}
    expect: {output: {a: 1}}
