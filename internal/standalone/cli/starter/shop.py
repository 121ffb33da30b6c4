"""Stands in for the services that order.yaml calls: python3 shop.py [PORT]"""
import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Shop(BaseHTTPRequestHandler):
    def do_POST(self):
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            return  # the request broke off
        print(self.path, body.decode(), flush=True)
        if link := self.headers.get("Sidestep-Answer-Link"):
            print("to decide, open", link, flush=True)
            self.answer(202, {}, {"Sidestep-Answer-Choices": "approved, rejected"})
        elif self.path == "/ship" and json.loads(body).get("item") == "unicorn":
            self.answer(409, {"reason": "out of stock"})
        else:
            self.answer(200, {"id": self.path[1:] + "-1"})

    def answer(self, status, body, headers={}):
        self.send_response_only(status)
        for name, value in {"Content-Type": "application/json", **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1]) if sys.argv[1:] else 9400), Shop)
print("the shop is open on port", server.server_port, flush=True)
server.serve_forever()
