const { createHash } = require("crypto")
const express = require("express")
const download = require("./download")

express().post("/", express.raw({ type: () => true, limit: "100mb" }), async (request, response) => {
  const data = request.get("sidestep-claim") ? await download(request.get("ce-dataref")) : request.body
  console.log(`got ${data.length} bytes`)
  for (const [name, value] of Object.entries(request.headers)) {
    if (/^(ce-|content-type$)/.test(name)) response.setHeader(name, value)
  }
  response.set("ce-sha256", createHash("sha256").update(data).digest("hex")).end(request.body)
}).listen(process.env.PORT ?? 8080)
