// fetch opens no file:// link, so the step's Service needs sidestep.dev/link: http.
module.exports = async link => {
  const response = await fetch(link)
  if (!response.ok) throw new Error(`the link answered ${response.status}`)
  return Buffer.from(await response.arrayBuffer())
}
