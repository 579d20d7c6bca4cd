"""Speaks as much of Docker's API and of Kubernetes' as an agent asks: one container, one pod.

containers.py PORT FILE: the container has written the lines of FILE, each `SECONDS TEXT`.
"""
import json
import struct
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

NANOS = 123456789
POD = {"metadata": {"name": "till-0", "namespace": "shop"}, "spec": {"containers": [{"name": "till"}]}}
ANSWERS = {
    "/networks": [],
    "/containers/json": [{"Id": "c1", "Names": ["/web"], "State": "running", "Status": "Up 1 minute"}],
    "/containers/c1/json": {"State": {"Running": True}, "Config": {"Tty": False}, "HostConfig": {"LogConfig": {"Type": "json-file"}}},
    "/api/v1/pods": {"metadata": {}, "items": [POD]},
}


def frames(since):
    for seconds, text in (line.split(" ", 1) for line in open(sys.argv[2])):
        if int(seconds) * 10**9 + NANOS >= since:
            line = (time.strftime(f"%Y-%m-%dT%H:%M:%S.{NANOS}Z ", time.gmtime(int(seconds))) + text).encode()
            yield struct.pack(">BxxxI", 1, len(line)) + line


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        url = urlsplit(self.path)
        self.send_response(200)
        self.end_headers()
        if url.path == "/containers/c1/logs":
            self.wfile.writelines(frames(int(parse_qs(url.query)["since"][0].replace(".", ""))))
        if url.path in ("/containers/c1/logs", "/events"):
            # These streams stay open until the client leaves.
            self.rfile.read()
        else:
            self.wfile.write(json.dumps(ANSWERS[url.path]).encode())


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
