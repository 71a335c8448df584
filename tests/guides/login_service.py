"""A service for mosquitto-go-auth on port 8000. It takes the password "secret", and gives each user devices/USER/."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer


class Service(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/user":
            answer = {"ok": asked["password"] == "secret", "error": "wrong password"}
        else:
            answer = {"ok": asked["topic"].startswith(f"devices/{asked['username']}/"), "error": "not your topic"}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())


HTTPServer(("127.0.0.1", 8000), Service).serve_forever()
