from hashlib import sha256
from urllib.request import urlopen

from fastapi import FastAPI, Request, Response
from fastapi.concurrency import run_in_threadpool

app = FastAPI()


@app.post("/")
async def step(request: Request):
    data = body = await request.body()
    if "sidestep-claim" in request.headers:
        data = await run_in_threadpool(lambda: urlopen(request.headers["ce-dataref"]).read())
    print("got", len(data), "bytes", flush=True)
    attributes = {name: value for name, value in request.headers.items() if name.startswith("ce-")}
    return Response(body, headers={**attributes, "ce-sha256": sha256(data).hexdigest()},
                    media_type=request.headers.get("content-type") if body else None)
