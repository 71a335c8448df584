"""Runs Paho, Mosquitto's bridge and MQTT.js with their defaults through an outage, and prints a table.

Each client has a line to one node. It publishes COUNT readings while the line is cut, and COUNT more after its
reconnect. A subscriber of the node counts them. A case passes when each reading arrives once, over one new connection,
and `outpost why` names the stray message. At QoS 0 a client need not keep a backlog, so only the later readings count.
"""

import contextlib
import itertools
import json
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import paho.mqtt.client as paho

COUNT = 100
PACKET_BYTES = 100_000
CLIENTS = ["Paho", "Mosquitto", "MQTT.js"]
VERSIONS = {3: "3.1", 4: "3.1.1", 5: "5"}
BRIDGE_VERSIONS = {3: "mqttv31", 4: "mqttv311", 5: "mqttv50"}
# The kind of the stray message, and its reason in `outpost why`.
STRAYS = {"none": "", "forbidden": "NotAuthorized", "large": "PacketTooLarge"}


class Line:
    """A TCP relay that can be cut. It counts the connections that the node has answered."""

    def __init__(self, target: int) -> None:
        self.server = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.server.getsockname()[1]
        self.target, self.is_cut, self.connections = target, False, 0
        self.sockets: list[socket.socket] = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            near = self.server.accept()[0]
            if self.is_cut:
                near.close()
                continue
            with contextlib.suppress(OSError):
                far = socket.create_connection(("127.0.0.1", self.target))
                self.sockets = [near, far]
                for way in [(near, far, False), (far, near, True)]:
                    threading.Thread(target=self.copy, args=way, daemon=True).start()

    def copy(self, source: socket.socket, sink: socket.socket, counts: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
                if counts:
                    self.connections, counts = self.connections + 1, False
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def cut(self) -> None:
        self.is_cut, self.connections = True, 0
        for one in self.sockets:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)


@dataclass
class Case:
    client: str
    level: int
    qos: int
    stray: str
    line: Line
    is_ready: bool = False
    readings: list[int] = field(default_factory=list)

    @property
    def topic(self) -> str:
        return f"plant/{self.line.port}"

    @property
    def stray_topic(self) -> str:
        return f"test/{self.line.port}" if self.stray == "forbidden" else self.topic

    @property
    def sends_stray(self) -> bool:
        """Mosquitto and MQTT.js drop a message above the packet size that MQTT 5 announces."""
        return self.stray == "forbidden" or (self.stray == "large" and (self.level < 5 or self.client == "Paho"))

    @property
    def due(self) -> range:
        return range(0 if self.qos else COUNT, 2 * COUNT)

    def receive(self, _client: object, _data: object, message: paho.MQTTMessage) -> None:
        if message.payload == b"ready":
            self.is_ready = True
        elif int(message.payload) in self.due:
            self.readings.append(int(message.payload))


class Publishers:
    def __init__(self, stack: contextlib.ExitStack, folder: Path, cases: list[Case]) -> None:
        port = free_port()
        config = f"listener {port} 127.0.0.1\nallow_anonymous true\n"
        for case in (case for case in cases if case.client == "Mosquitto"):
            config += (
                f"connection b{case.line.port}\naddress 127.0.0.1:{case.line.port}\n"
                f"topic +/{case.line.port} out {case.qos}\nbridge_protocol_version {BRIDGE_VERSIONS[case.level]}\n"
            )
        (folder / "mosquitto.conf").write_text(config)
        start(stack, "mosquitto", "-c", str(folder / "mosquitto.conf"))
        self.sensor = connect(port, 4)
        self.script = start(stack, "node", str(Path(__file__).with_name("publisher.cjs")))
        self.pahos = {case.topic: connect(case.line.port, case.level) for case in cases if case.client == "Paho"}

    def publish(self, case: Case, topic: str, payload: str) -> None:
        if case.client == "Paho":
            self.pahos[case.topic].publish(topic, payload, case.qos)
        elif case.client == "Mosquitto":
            self.sensor.publish(topic, payload, case.qos).wait_for_publish(30)
        elif self.script.stdin:
            message = {"port": case.line.port, "level": case.level, "topic": topic, "payload": payload, "qos": case.qos}
            print(json.dumps(message), file=self.script.stdin, flush=True)

    def publish_readings(self, cases: list[Case], first: int) -> None:
        for case, number in itertools.product(cases, range(first, first + COUNT)):
            if case.stray != "none" and number == case.due[10]:
                self.publish(case, case.stray_topic, "x" * (3 * PACKET_BYTES if case.stray == "large" else 1))
            self.publish(case, case.topic, str(number))

    def are_ready(self, cases: list[Case]) -> bool:
        waiting = [case for case in cases if not case.is_ready]
        for case in waiting:
            self.publish(case, case.topic, "ready")
        return not waiting


def main(program: str, stack: contextlib.ExitStack) -> bool:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    port, config = free_port(), folder / "outpost.toml"
    config.write_text(
        f'node.data_dir = "{folder}/data"\nlisten.http.bind = "127.0.0.1:{free_port()}"\n'
        f'listen.mqtt.bind = "127.0.0.1:{port}"\nlisten.mqtt.packet_max_bytes = {PACKET_BYTES}\n'
        '[[security.acl]]\neffect = "allow"\nwho = "anonymous"\nfilter = "plant/#"\n'
    )
    start(stack, program, "node", "-c", str(config))
    reader = connect(port, 4, session="reader")
    kinds = itertools.product(CLIENTS, VERSIONS, range(3), STRAYS)
    # MQTT 5 answers a large message of QoS 0 with a DISCONNECT.
    cases = [Case(*kind, Line(port)) for kind in kinds if kind[1:] != (5, 0, "large")]
    for case in cases:
        reader.message_callback_add(case.topic, case.receive)
    reader.subscribe("plant/#", 1)
    run_outage(Publishers(stack, folder, cases), cases)

    def why(topic: str) -> str:
        return subprocess.check_output([program, "why", topic, "--json", "-c", str(config)], text=True)

    return report(cases, why)


def run_outage(publishers: Publishers, cases: list[Case]) -> None:
    if not until(lambda: publishers.are_ready(cases)):
        sys.exit(f"no first message from {[case for case in cases if not case.is_ready]}")
    for case in cases:
        case.line.cut()
    publishers.publish_readings(cases, 0)
    for case in cases:
        case.line.is_cut = case.is_ready = False
    until(lambda: all(case.line.connections for case in cases))
    until(lambda: publishers.are_ready([case for case in cases if case.qos == 0]))
    publishers.publish_readings(cases, COUNT)
    until(lambda: all(set(case.readings) == set(case.due) for case in cases))


def report(cases: list[Case], why: Callable[[str], str]) -> bool:
    print("A cell has: different readings / deliveries / connections after the outage.\n")
    print("| client | MQTT | QoS | due | backlog | one forbidden | one too large |\n" + "|---" * 7 + "|")
    failed = 0
    for head, row in itertools.groupby(cases, lambda it: (it.client, VERSIONS[it.level], it.qos, len(it.due))):
        cells = dict.fromkeys(STRAYS, "-")
        for case in row:
            seen = (len(set(case.readings)), len(case.readings), case.line.connections)
            is_right = seen == (len(case.due), len(case.due), 1)
            is_right = is_right and (not case.sends_stray or STRAYS[case.stray] in why(case.stray_topic))
            failed += not is_right
            cells[case.stray] = "/".join(map(str, seen)) + ("" if is_right else " FAILED")
        print("|", " | ".join(map(str, [*head, *cells.values()])), "|")
    print(f"\ntest result: {'FAILED' if failed else 'ok'}. {len(cases) - failed} passed; {failed} failed")
    return not failed


def start(stack: contextlib.ExitStack, *command: str) -> subprocess.Popen[str]:
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    stack.callback(process.wait)
    stack.callback(process.kill)
    return process


def connect(port: int, level: int, session: str = "") -> paho.Client:
    clean = False if session else None
    client = paho.Client(paho.CallbackAPIVersion.VERSION2, session, clean, protocol=paho.MQTTProtocolVersion(level))
    client.connect_async("127.0.0.1", port)
    client.loop_start()
    if not until(client.is_connected, every_s=0.02):
        sys.exit(f"no MQTT server answers on port {port}")
    return client


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])


def until(condition: Callable[[], bool], every_s: float = 0.5) -> bool:
    deadline = time.monotonic() + 60
    while not (holds := condition()) and time.monotonic() < deadline:
        time.sleep(every_s)
    return holds


if __name__ == "__main__":
    with contextlib.ExitStack() as cleanup:
        sys.exit(0 if main(sys.argv[1], cleanup) else 1)
