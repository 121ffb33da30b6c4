from hashlib import sha256
from urllib.request import urlopen

from flask import Flask, Response, request

app = Flask(__name__)


@app.post("/")
def step():
    data = body = request.get_data()
    if len(body) < request.content_length:
        print("half a body", flush=True)
        return "the body broke off", 408
    if "sidestep-claim" in request.headers:
        data = urlopen(request.headers["ce-dataref"]).read()
    print("got", len(data), "bytes", flush=True)
    attributes = {name: value for name, value in request.headers if name.startswith("Ce-")}
    return Response(body, headers={**attributes, "ce-sha256": sha256(data).hexdigest()}, content_type=request.content_type if body else None)
