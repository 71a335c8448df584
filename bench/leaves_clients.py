"""The clients of bench/leaves. Each keeps many messages in flight, and resumes after its server was killed."""

import contextlib
import itertools
import json
import select
import socket
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator

from maintenance_cluster import entered

CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK = 2, 3, 4, 5, 6, 7, 9


class Client(threading.Thread):
    """Publishes 0, 1, 2, … on each topic of `quota`, and records the numbers that arrive on each topic."""

    port = 0
    window = 500

    def __init__(self, space: str) -> None:
        super().__init__(daemon=True)
        self.space, self.is_stopped, self.is_ready = space, False, False
        # The main thread replaces `quota` as a whole.
        self.quota: dict[str, int] = {}
        self.sent: Counter[str] = Counter()
        self.acknowledged: Counter[str] = Counter()
        self.received: defaultdict[str, list[int]] = defaultdict(list)
        self.out = bytearray()

    def run(self) -> None:
        while not self.is_stopped:
            with contextlib.suppress(OSError):
                with entered(self.space):
                    server = socket.create_connection(("127.0.0.1", self.port), timeout=5)
                with server:
                    self.serve(server)
            self.is_ready = False
            time.sleep(0.2)

    def serve(self, server: socket.socket) -> None:
        server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.out, unread = bytearray(), b""
        self.greet()
        while not self.is_stopped:
            self.fill()
            readable, writable, _ = select.select([server], [server] if self.out else [], [], 0.1)
            if writable:
                del self.out[: server.send(self.out)]
            if readable:
                if not (data := server.recv(1 << 18)):
                    return
                unread = self.parse(unread + data)

    def due(self, room: int) -> Iterator[tuple[str, int]]:
        """Topic and number of the next messages, at most `room`. The topics take turns."""
        quota = self.quota
        while topics := [topic for topic, count in quota.items() if self.sent[topic] < count][: max(room, 0)]:
            for topic in topics:
                self.sent[topic] += 1
                yield topic, self.sent[topic] - 1
            room -= len(topics)

    def is_done(self) -> bool:
        return all(self.acknowledged[topic] >= count for topic, count in self.quota.items())

    def greet(self) -> None:
        raise NotImplementedError

    def fill(self) -> None:
        raise NotImplementedError

    def parse(self, data: bytes) -> bytes:
        """Handles the whole packets, and returns the rest."""
        raise NotImplementedError


def _packet(first: int, body: bytes) -> bytes:
    head, length = bytearray([first]), len(body)
    while length > 0x7F:
        head.append(length & 0x7F | 0x80)
        length >>= 7
    return bytes([*head, length]) + body


def _text(text: str) -> bytes:
    return len(text).to_bytes(2, "big") + text.encode()


class MqttClient(Client):
    """MQTT 3.1.1 with a persistent session, at QoS 2 in both directions."""

    port = 1883

    def __init__(self, space: str, filters: list[str]) -> None:
        super().__init__(space)
        self.filters, self.is_subscribed, self.last_id = filters, False, 0
        # By packet id, in the order of publishing: the topic, and the PUBLISH or PUBREL to repeat.
        self.in_flight: dict[bytes, tuple[str, bytes]] = {}
        self.unreleased: set[bytes] = set()

    def greet(self) -> None:
        self.out += _packet(0x10, _text("MQTT") + b"\x04\x00\x00\x00" + _text(f"device-{self.space}"))

    def fill(self) -> None:
        for topic, number in self.due(self.window - len(self.in_flight) if self.is_ready else 0):
            self.last_id = self.last_id % 65_000 + 1
            packet_id = self.last_id.to_bytes(2, "big")
            packet = _packet(0x34, _text(topic) + packet_id + b"%d" % number)
            self.in_flight[packet_id] = (topic, packet)
            self.out += packet

    def parse(self, data: bytes) -> bytes:
        at = 0
        while len(data) - at >= 2:
            length, start = data[at + 1], at + 2
            if length & 0x80:
                raise RuntimeError("no packet of this bench has 128 bytes")
            if start + length > len(data):
                break
            self.handle(data[at], data[start : start + length])
            at = start + length
        return data[at:]

    def handle(self, first: int, body: bytes) -> None:
        kind = first >> 4
        if kind == PUBLISH:
            self.take(first >> 1 & 3, body)
        elif kind == PUBREL:
            self.unreleased.discard(body)
            self.out += b"\x70\x02" + body
        elif kind == PUBREC and body in self.in_flight:
            self.in_flight[body] = (self.in_flight[body][0], b"\x62\x02" + body)
            self.out += b"\x62\x02" + body
        elif kind == PUBCOMP and body in self.in_flight:
            self.acknowledged[self.in_flight.pop(body)[0]] += 1
        elif kind == CONNACK:
            self.resume(is_present=bool(body[0]), is_refused=bool(body[1]))
        elif kind == SUBACK:
            self.is_subscribed = self.is_ready = True

    def take(self, qos: int, body: bytes) -> None:
        end = 2 + int.from_bytes(body[:2], "big")
        if qos != 2:
            raise RuntimeError(f"a message has arrived at QoS {qos}")
        packet_id = body[end : end + 2]
        if packet_id not in self.unreleased:
            self.unreleased.add(packet_id)
            self.received[body[2:end].decode()].append(int(body[end + 2 :]))
        self.out += b"\x50\x02" + packet_id

    def resume(self, *, is_present: bool, is_refused: bool) -> None:
        if is_refused:
            raise ConnectionRefusedError
        self.is_ready = self.is_subscribed and is_present
        if not self.is_ready:
            self.out += _packet(0x82, b"\xff\xff" + b"".join(_text(one) + b"\x02" for one in self.filters))
        for _, packet in self.in_flight.values():
            self.out += bytes([packet[0] | 8]) + packet[1:] if packet[0] >> 4 == PUBLISH else packet


class NatsClient(Client):
    """Publishes into a stream of its own server, and reads the stream IN there.

    Each message has an id, by which the stream drops repeats. The client reads by sequence number, so it adds no repeats.
    """

    port = 4222
    batch = 2_000
    patience_s = 2.0

    def __init__(self, space: str) -> None:
        super().__init__(space)
        self.in_flight: dict[bytes, tuple[str, bytes]] = {}
        self.read_seq, self.consumer, self.awaited, self.asked_at = 0, "", 0, 0.0

    def greet(self) -> None:
        self.out += b'CONNECT {"headers":true,"verbose":false}\r\nSUB _INBOX.' + self.space.encode() + b".> 1\r\n"
        self.consumer, self.awaited = "", 0
        self.ask(f"STREAM.INFO.OUT-{self.space}", "ready", {})

    def ask(self, subject: str, reply: str, request: object) -> None:
        body = json.dumps(request)
        self.out += f"PUB $JS.API.{subject} _INBOX.{self.space}.{reply} {len(body)}\r\n{body}\r\n".encode()
        self.asked_at = time.monotonic()

    def fill(self) -> None:
        is_late = time.monotonic() > self.asked_at + self.patience_s
        if is_late and not self.consumer:
            raise TimeoutError
        if self.consumer and (is_late or self.awaited <= 0):
            self.awaited = self.batch
            self.ask(f"CONSUMER.MSG.NEXT.IN.{self.consumer}", "next", {"batch": self.batch, "expires": 10**9})
        for topic, number in self.due(self.window - len(self.in_flight) if self.is_ready else 0):
            name = f"{topic}-{number}"
            head, body = f"NATS/1.0\r\nNats-Msg-Id: {name}\r\n\r\n", str(number)
            sizes = f"{len(head)} {len(head) + len(body)}"
            packet = f"HPUB {topic.replace('/', '.')} _INBOX.{self.space}.{name} {sizes}\r\n{head}{body}\r\n".encode()
            self.in_flight[name.encode()] = (topic, packet)
            self.out += packet

    def parse(self, data: bytes) -> bytes:
        at = 0
        while (end := data.find(b"\r\n", at)) >= 0:
            words, start = data[at:end].split(), end + 2
            if words[0] in (b"MSG", b"HMSG"):
                if start + int(words[-1]) + 2 > len(data):
                    break
                skipped = int(words[-2]) if words[0] == b"HMSG" else 0
                self.handle(words, data[start + skipped : start + int(words[-1])])
                start += int(words[-1]) + 2
            elif words[0] == b"PING":
                self.out += b"PONG\r\n"
            at = start
        return data[at:]

    def handle(self, words: list[bytes], body: bytes) -> None:
        name = words[1].rpartition(b".")[2]
        if words[3].startswith(b"$JS.ACK."):
            self.awaited -= 1
            if (seq := int(words[3].split(b".")[5])) > self.read_seq:
                self.read_seq = seq
                self.received[words[1].decode().replace(".", "/")].append(int(body))
        elif name == b"next":
            self.awaited = 0
        elif not body or b'"error"' in body:
            raise ConnectionError(body)
        elif name == b"ready":
            self.is_ready = True
            self.out += b"".join(packet for _, packet in self.in_flight.values())
            start = {"deliver_policy": "by_start_sequence", "opt_start_seq": self.read_seq + 1, "ack_policy": "none"}
            self.ask("CONSUMER.CREATE.IN", "consumer", {"stream_name": "IN", "config": start})
        elif name == b"consumer":
            self.consumer = json.loads(body)["name"]
        elif name in self.in_flight:
            self.acknowledged[self.in_flight.pop(name)[0]] += 1


def create_stream(space: str, config: dict[str, object]) -> bool:
    """Whether the NATS server of a namespace has created the stream."""
    body = json.dumps({"storage": "file", **config})
    request = f"PUB $JS.API.STREAM.CREATE.{config['name']} made-{space} {len(body)}\r\n{body}\r\n"
    with contextlib.suppress(OSError):
        with entered(space):
            server = socket.create_connection(("127.0.0.1", NatsClient.port), timeout=2)
        with server, server.makefile("rb") as lines:
            server.sendall(f'CONNECT {{"verbose":false}}\r\nSUB made-{space} 1\r\n{request}'.encode())
            answer = next((line for line in lines if line.startswith(b"{")), b'"error"')
            return b'"error"' not in answer
    return False


def judge(numbers: list[int], acknowledged: int) -> Counter[str]:
    """Judges the arrivals of one topic at one client. Order concerns the first copy of each message.

    >>> dict(judge([0, 2, 1, 2], 4))
    {'delivered': 3, 'lost': 1, 'repeated': 1, 'out of order': 1}
    """
    first = list(dict.fromkeys(numbers))
    return Counter(
        {
            "delivered": len(first),
            "lost": len(set(range(acknowledged)).difference(first)),
            "repeated": len(numbers) - len(first),
            "out of order": sum(a > b for a, b in itertools.pairwise(first)),
        }
    )
