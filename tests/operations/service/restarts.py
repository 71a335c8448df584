"""Restarts of a node under a stand-in for systemd's file descriptor store: restarts.py PROGRAM STORY."""

import fcntl
import os
import queue
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

UNIT = Path(__file__).parent / "../../../deploy/systemd/outpost.service"
DEADLINE_S = 30
# systemd closes a removed descriptor some time after the message.
CLOSE_DELAY_S = 0.2
CONNACK = b"\x20\x02\x00\x00"
FIRST_PASSED = 3


class Manager:
    """Starts the node, and stores descriptors as `sd_notify(3)` and `sd_listen_fds(3)` describe."""

    def __init__(self, program: str, folder: Path) -> None:
        self.program, self.folder, self.pid = program, folder, 0
        self.mqtt, self.http = free_port(), free_port()
        limit = re.search(r"^FileDescriptorStoreMax=(\d+)", UNIT.read_text(), re.MULTILINE)
        self.store_max = int(limit[1]) if limit else 0
        self.store: list[tuple[str, int]] = []
        self.ready: queue.Queue[None] = queue.Queue()
        self.notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.notifications.bind(str(folder / "notify"))
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        while True:
            message, descriptors, _, _ = socket.recv_fds(self.notifications, 4096, 16)
            fields = dict(line.split("=", 1) for line in message.decode().splitlines())
            name = fields.get("FDNAME", "stored")
            assert ":" not in name, name
            for descriptor in descriptors:
                if "FDSTORE" in fields and len(self.store) < self.store_max:
                    self.store.append((name, fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, 100)))
                os.close(descriptor)
            if "FDSTOREREMOVE" in fields:
                time.sleep(CLOSE_DELAY_S)
                for entry in [entry for entry in self.store if entry[0] == name]:
                    self.store.remove(entry)
                    os.close(entry[1])
            if "READY" in fields:
                self.ready.put(None)

    def start(self, more: str = "") -> None:
        config = self.folder / "outpost.toml"
        config.write_text(
            f'[listen.mqtt]\nbind = "127.0.0.1:{self.mqtt}"\nipv6_loopback = true\n'
            f'[listen.http]\nbind = "127.0.0.1:{self.http}"\n{more}'
        )
        environment = {"NOTIFY_SOCKET": str(self.folder / "notify"), "NO_COLOR": "1"}
        if self.store:
            environment["LISTEN_FDS"] = str(len(self.store))
            environment["LISTEN_FDNAMES"] = ":".join(name for name, _ in self.store)
        passed = [(os.POSIX_SPAWN_DUP2, fd, FIRST_PASSED + n) for n, (_, fd) in enumerate(self.store)]
        command = ["sh", "-c", 'export LISTEN_PID=$$; exec "$@"', "sh", self.program, "node", "-c", str(config)]
        self.pid = os.posix_spawn("/bin/sh", command, environment, file_actions=passed)
        self.ready.get(timeout=DEADLINE_S)

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        if self.pid:
            os.kill(self.pid, how)
            os.waitpid(self.pid, 0)
            self.pid = 0

    def get(self, path: str) -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.http}{path}", timeout=DEADLINE_S) as answer:
            return str(answer.read().decode())


def clients_wait(manager: Manager) -> None:
    coap = free_port(socket.SOCK_DGRAM)
    more = listener("sensors", "coap", coap)
    manager.start(more)
    stored = sorted(manager.store)
    hosts = ["127.0.0.1", *(["::1"] if has_ipv6() else [])]
    for how in signal.SIGTERM, signal.SIGKILL:
        manager.stop(how)
        clients = [connect(manager.mqtt, f"client-{n}", host) for n, host in enumerate(hosts)]
        browser = socket.create_connection(("127.0.0.1", manager.http), DEADLINE_S)
        browser.sendall(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
        sensor = socket.socket(type=socket.SOCK_DGRAM)
        sensor.settimeout(DEADLINE_S)
        sensor.sendto(b"\x40\x00\x12\x34", ("127.0.0.1", coap))
        manager.start(more)
        assert all(client.recv(4) == CONNACK for client in clients)
        assert browser.recv(12) == b"HTTP/1.1 200"
        assert sensor.recv(64) == b"\x70\x00\x12\x34", "a CoAP ping is answered with a reset"
        assert sorted(manager.store) == stored


def crowd(manager: Manager) -> None:
    more = "[limits]\npending_connect_max = 4\n"
    manager.start(more)
    manager.stop()
    clients = [connect(manager.mqtt, f"client-{n}") for n in range(100)]
    # A CONNECT whose client has given up. It must not end the connection with the same client id.
    connect(manager.mqtt, "client-0").close()
    manager.start(more)
    assert all(client.recv(4) == CONNACK for client in clients)
    end = time.monotonic() + DEADLINE_S
    while not re.search(r'reason="abandoned".* 1$', manager.get("/metrics"), re.MULTILINE):
        assert time.monotonic() < end, "the abandoned connection is counted"
        time.sleep(0.05)
    clients[0].sendall(b"\xc0\x00")
    assert clients[0].recv(2) == b"\xd0\x00"


def changed_listeners(manager: Manager) -> None:
    for words in ["ca", "devices"], ["server", "localhost"]:
        subprocess.run([manager.program, "cert", *words, "--dir", manager.folder / "pki"], check=True)
    removed, changed, broken = free_port(), free_port(), free_port()
    secure = listener("broken", "tls", broken) + 'cert = "pki/server.pem"\nkey = "pki/server.key"\n'
    manager.start(listener("removed", "tcp", removed) + listener("changed", "ws", changed) + secure)
    manager.stop()
    assert not any(is_refused(port) for port in (removed, changed, broken))
    (manager.folder / "pki/server.key").unlink()
    manager.start(listener("changed", "tcp", changed) + secure)
    assert "listener changed" not in manager.get("/healthz"), "the port was free at the first attempt"
    assert connect(changed, "client").recv(4) == CONNACK
    assert is_refused(removed)
    assert is_refused(broken)
    manager.stop()
    assert not is_refused(changed), "the new socket is stored"


def listener(name: str, transport: str, port: int) -> str:
    return f'[[listener]]\nname = "{name}"\ntransport = "{transport}"\nbind = "127.0.0.1:{port}"\n'


def connect(port: int, client_id: str, host: str = "127.0.0.1") -> socket.socket:
    """Sends a CONNECT of MQTT 3.1.1."""
    client = socket.create_connection((host, port), DEADLINE_S)
    body = b"\x00\x04MQTT\x04\x02\x00\x00" + bytes([0, len(client_id)]) + client_id.encode()
    client.sendall(bytes([0x10, len(body)]) + body)
    return client


def is_refused(port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port), DEADLINE_S).close()
    except ConnectionRefusedError:
        return True
    return False


def free_port(kind: socket.SocketKind = socket.SOCK_STREAM) -> int:
    with socket.socket(type=kind) as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def has_ipv6() -> bool:
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return False
    return True


def main() -> None:
    stories = {story.__name__: story for story in (clients_wait, crowd, changed_listeners)}
    with tempfile.TemporaryDirectory() as folder:
        manager = Manager(sys.argv[1], Path(folder))
        try:
            stories[sys.argv[2]](manager)
        finally:
            manager.stop(signal.SIGKILL)


if __name__ == "__main__":
    main()
