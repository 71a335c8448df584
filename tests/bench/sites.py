"""Hubs and leaves as docs/guides/leaves.md sets them up, for tests/bench/site_alarms and tests/bench/ten_years.

The script that imports this module runs in network and mount namespaces of its own. So ports are free, and rules of the firewall and
mounts end with the script. Needs util-linux and iproute2.
"""

import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path
from typing import Any

import packets
from processes import FOLDER, Process, listens, program

WEBHOOK_PORT = 19_999
ALARM_SINK = f"""
[[sink]]
name = "alarms"
kind = "webhook"
url = "http://127.0.0.1:{WEBHOOK_PORT}/"
body = "lines"
topics = ["$events/device_alarm"]
"""
PORTS = count(20_000)


def enter_namespaces() -> None:
    if "OUTPOST_IN_NAMESPACES" not in os.environ:
        variables = {**os.environ, "OUTPOST_IN_NAMESPACES": "1", "OUTPOST": str(program())}
        words = ["unshare", "--map-root-user", "--net", "--mount", sys.executable, "-u", *sys.argv]
        sys.exit(Process(words, stop_signal=signal.SIGTERM, env=variables).wait())
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


class Machine:
    """A folder from `outpost init` or `outpost leaf join`, with ports of its own."""

    def __init__(self, name: str, binary: Path | None = None) -> None:
        self.name, self.folder, self.binary = name, FOLDER / name, binary
        self.config = self.folder / "outpost.toml"
        self.mqtt, self.tls, self.http, self.link = (next(PORTS) for _ in range(4))
        self.address, self.password = f"127.0.0.1:{self.link}", ""
        # The words before each command at this machine, such as those of `env`.
        self.prefix: list[str] = []

    def create(self, *words: str) -> None:
        printed = run(*self.prefix, self.binary or program(), *words, "--dir", self.folder)
        self.password = re.findall(r"password +(\S+)", printed.stdout + printed.stderr)[0]
        ports = {"127.0.0.1:1883": self.mqtt, "0.0.0.0:8883": self.tls, "0.0.0.0:18080": self.http, "0.0.0.0:0": self.link}
        for file in self.folder.rglob("*.toml"):
            text = file.read_text()
            for usual, port in ports.items():
                text = text.replace(f'"{usual}"', f'"{usual.partition(":")[0]}:{port}"')
            file.write_text(text)

    def configure(self, name: str, text: str) -> None:
        (self.folder / "conf.d").mkdir(exist_ok=True)
        (self.folder / "conf.d" / f"{name}.toml").write_text(text)

    def start(self) -> None:
        self.process = Process([*self.prefix, self.binary or program(), "node", "-c", self.config], FOLDER / f"{self.name}.log")
        self.process.until_ready(lambda: listens(self.http))

    def stop(self) -> None:
        self.process.stop(signal.SIGTERM)

    def outpost(self, command: str) -> str:
        return run(*self.prefix, self.binary or program(), *shlex.split(command), "-c", self.config).stdout.strip()

    def problems(self) -> list[str]:
        """What `outpost status` shows below the summary."""
        words = [*self.prefix, str(self.binary or program()), "status", "--json", "-c", str(self.config)]
        status = json.loads(subprocess.run(words, capture_output=True, check=False).stdout)
        return [finding["message"] for finding in status["findings"]]

    def cut(self) -> None:
        """Drops the packets of this node's links, without an error for their senders. Needs nftables."""
        rules = f"udp sport {self.link} drop; udp dport {self.link} drop;"
        run("nft", f"table ip line{self.link} {{ chain input {{ type filter hook input priority 0; {rules} }}; }}")

    def heal(self) -> None:
        run("nft", f"delete table ip line{self.link}")


def run(*words: object) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)
    if done.returncode:
        sys.exit(f"{shlex.join(done.args)} has failed:\n{done.stdout}{done.stderr}")
    return done


def first_hub(name: str) -> Machine:
    hub = Machine(name)
    hub.create("init", "--name", name)
    hub.outpost(f"leaf init --advertise {hub.address}")
    hub.configure("alarms", ALARM_SINK)
    hub.start()
    return hub


def further_hub(first: Machine, name: str) -> Machine:
    hub = Machine(name, first.binary)
    hub.create("init", "--name", name)
    token = run(program(), "ca", "token", "--dir", first.folder / "cluster", "--name", name)
    secrets = [re.findall(pattern, token.stdout + token.stderr)[0] for pattern in (r"opj-\S+", r"SHA256:[\w:]+")]
    options = ["--name", name, "--token", secrets[0], "--fingerprint", secrets[1], "--advertise", hub.address]
    section = run(program(), "node", "join", first.address, *options, "--dir", hub.folder / "cluster").stdout
    shutil.copy(first.folder / "cluster/ca.key", hub.folder / "cluster")
    hub.configure("cluster", section.replace(":17447", f":{hub.link}"))
    hub.configure("alarms", 'cluster.ca_key = "cluster/ca.key"\n' + ALARM_SINK)
    hub.start()
    return hub


def leaf(hub: Machine, name: str) -> Machine:
    """A gateway that has run its line, and has not started yet."""
    site = Machine(name, hub.binary)
    line = shlex.split(hub.outpost(f"leaf add {name}"))
    site.create(*line[line.index("leaf") :], "--no-start")
    return site


class Client:
    """A client of MQTT 3.1.1 at the plain port of a machine."""

    def __init__(self, at: Machine, client_id: str, login: tuple[str, str], is_persistent: bool = False) -> None:
        self.socket = socket.create_connection(("127.0.0.1", at.mqtt), 20)
        self.buffer = bytearray()
        self.socket.sendall(packets.connect(client_id, is_persistent, login=login))
        _, connack = self.read()[0]
        if connack[1]:
            raise ConnectionRefusedError(f"{at.name} refuses {client_id}")

    def read(self) -> list[tuple[int, bytes]]:
        """Waits for at least one packet."""
        while not (found := packets.take_packets(self.buffer)):
            if not (data := self.socket.recv(65_536)):
                raise ConnectionResetError
            self.buffer += data
        return found

    def publish(self, topic: str, payload: str) -> None:
        self.socket.sendall(packets.publish_acked(topic, 0, payload))
        self.read()

    def subscribe(self, topic_filter: str, qos: int = 1) -> None:
        self.socket.sendall(packets.subscribe(topic_filter, qos))
        self.read()


def serve_webhook() -> list[dict[str, Any]]:
    """Returns the list that gets each event. A sink may post an event again, under the same id; such a repeat is left out."""
    events: list[dict[str, Any]] = []
    seen: set[str] = set()

    class Webhook(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            for line in self.rfile.read(int(self.headers["Content-Length"])).splitlines():
                row = json.loads(line)
                if row["id"] not in seen:
                    seen.add(row["id"])
                    events.append(row["payload"])
            self.send_response(204)
            self.end_headers()

        def log_message(self, format: str, *args: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", WEBHOOK_PORT), Webhook)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return events
