"""A cluster on loopback whose members can be replaced, for tests/bench/sessions, second_copy and upgrade."""

import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

import packets
from processes import FOLDER, HTTP, Node, free_port, until

PATIENCE_S = 600


class Cluster:
    def __init__(
        self, name: str, count: int, program: Path, settings: dict[str, object], cluster_keys: dict[str, object] | None = None
    ) -> None:
        self.name = name
        self.settings = settings
        self.cluster_keys = cluster_keys or {}
        self.addresses = [f"127.0.0.1:{free_port(socket.SOCK_DGRAM)}" for _ in range(count)]
        outpost(program, "ca", "init", "--cluster", name, "--dir", name)
        for number in range(count):
            outpost(program, "ca", "issue", f"{name}{number}", "--dir", name, "--out", f"{name}{number}-keys")
        self.nodes = [self.start(number, program) for number in range(count)]
        self.wait_for_links()

    def start(self, number: int, program: Path) -> Node:
        keys = FOLDER / f"{self.name}{number}-keys"
        own = self.addresses[number]
        files = {"ca": FOLDER / self.name / "ca.pem", "cert": keys / "node.pem", "key": keys / "node.key"}
        cluster: dict[str, object] = {"name": self.name, "bind": own, "seeds": [other for other in self.addresses if other != own], **files}
        if number == 0:
            cluster["ca_key"] = FOLDER / self.name / "ca.key"
        return Node(f"{self.name}{number}", {"cluster": cluster | self.cluster_keys, **self.settings}, program)

    def restart(self, number: int, program: Path) -> None:
        self.nodes[number].process.stop(signal.SIGTERM)
        self.nodes[number] = self.start(number, program)
        self.wait_for_links()

    def destroy(self, number: int) -> None:
        self.nodes[number].process.stop()
        shutil.rmtree(FOLDER / self.nodes[number].name)

    def wait_for_links(self) -> None:
        def alive(node: Node) -> int:
            return sum(member["state"] == "alive" for member in node.get("cluster")["members"])

        count = len(self.addresses)
        wait("all members are linked", lambda: all(alive(node) == count - 1 for node in self.nodes[:count]))


class ClusterWithLeaf(Cluster):
    """The leaf is the last of the nodes, and the first member is its hub."""

    def __init__(self, name: str, count: int, program: Path, share: dict[str, list[str]]) -> None:
        super().__init__(name, count, program, {})
        self.leaf_name = f"{name}-site"
        # Release 0.3 refuses a new leaf while a member that has just started does not answer.
        added = until("the leaf is added", lambda: self.nodes[0].ask("POST", f"leaves/{self.leaf_name}", share))
        line = shlex.split(added["line"])
        outpost(program, *line[1:], "--dir", f"{self.leaf_name}-joined", "--no-start")
        self.nodes.append(self.start(count, program))
        self.wait_for_links()

    def start(self, number: int, program: Path) -> Node:
        if number < len(self.addresses):
            return super().start(number, program)
        keys = FOLDER / f"{self.leaf_name}-joined/leaf"
        files = {"ca": keys / "ca.pem", "cert": keys / "node.pem", "key": keys / "node.key"}
        cluster = {"name": self.name, "hub": self.nodes[0].name, "bind": "127.0.0.1:0", "seeds": self.addresses[:1], **files}
        return Node(self.leaf_name, {"cluster": cluster}, program)

    def wait_for_links(self) -> None:
        super().wait_for_links()
        leaves = self.nodes[len(self.addresses) :]
        wait("the leaf is linked", lambda: all(any(hub["linked"] for hub in it.get("cluster")["members"]) for it in leaves))


class Connection:
    """A client with a persistent session."""

    def __init__(self, node: Node, client_id: str, source: str = "127.0.0.1") -> None:
        self.socket = socket.create_connection(("127.0.0.1", node.mqtt), 30, (source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.buffer = bytearray()
        self.unread: list[tuple[int, bytes]] = []
        self.socket.sendall(packets.connect(client_id, is_persistent=True))

    def read(self) -> tuple[int, bytes]:
        while not self.unread:
            if not (data := self.socket.recv(65_536)):
                raise ConnectionResetError
            self.buffer += data
            self.unread = packets.take_packets(self.buffer)
        return self.unread.pop(0)

    def has_session(self) -> bool:
        """Reads the CONNACK."""
        is_present, code = self.read()[1]
        if code:
            raise ConnectionRefusedError(code)
        return bool(is_present)


def outpost(program: Path, *words: str) -> None:
    subprocess.run([program.resolve(), *words], capture_output=True, cwd=FOLDER, check=True)


def metric(node: Node, name: str) -> float:
    request = urllib.request.Request(f"http://127.0.0.1:{node.http}/metrics", headers={"Authorization": f"Bearer {node.token}"})
    with HTTP.open(request) as answer:
        return float(re.findall(rf"^outpost_{name} (\S+)$", answer.read().decode(), re.MULTILINE)[0])


def wait(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"not within {PATIENCE_S} s: {what}")
        time.sleep(0.3)
