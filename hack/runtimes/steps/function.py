# A Knative Function. Unless its Service has a function's label, annotate the Service with sidestep.dev/read-early: "false".
from asyncio import to_thread
from hashlib import sha256
from urllib.request import urlopen

from cloudevents.core.v1.event import CloudEvent
from func_python.cloudevent import serve


async def handle(scope, receive, send):
    event, headers = scope["event"], dict(scope["headers"])
    data = event.get_data() or b""  # JSON in the body would come parsed; this step takes files and text
    data = data.encode() if isinstance(data, str) else data
    if len(data) < int(headers[b"content-length"]):
        print("half a body", flush=True)
        raise ConnectionError("the body broke off")
    if b"sidestep-claim" in headers:
        data = await to_thread(lambda: urlopen(event.get_extension("dataref")).read())
    print("got", len(data), "bytes", flush=True)
    answer = CloudEvent({**event.get_attributes(), "sha256": sha256(data).hexdigest()}, event.get_data())
    if event.get_type() == "structured":
        return await send(answer)  # fails beyond claim-check.maxStructuredBytes
    await send.binary(answer)


serve(handle)
