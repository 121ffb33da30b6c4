// A Knative Function. For a body of over 1 MiB, set FUNC_BODY_LIMIT.
const { createHash } = require("crypto")
const download = require("./download")

exports.handle = async (context, event) => {
  // JSON in the body would come parsed; this step takes files and text.
  const data = context.headers["sidestep-claim"] ? await download(event.dataref) : event.data
  console.log(`got ${data.length} bytes`)
  return event.cloneWith({ sha256: createHash("sha256").update(data).digest("hex") })
}
