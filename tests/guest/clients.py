"""A publisher and a subscriber of numbered messages, and the waiting that the checks share."""

import socket
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import paho.mqtt.client as paho
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.reasoncodes import ReasonCode

# Only ends a check that hangs. An emulator on a busy machine is very slow.
WAIT_S_MAX = 900

Payloads = Callable[[int], bytes]


def wait_for(what: str, is_done: Callable[[], object], pause_s: float = 0.05) -> None:
    deadline = time.monotonic() + WAIT_S_MAX
    while not is_done():
        if time.monotonic() > deadline:
            raise SystemExit(f"waited {WAIT_S_MAX} s in vain for {what}")
        time.sleep(pause_s)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def report(faults: list[str]) -> int:
    """Prints the result in the form that .ci/release sums up, and returns the exit code."""
    for fault in faults:
        print(f"FAULT: {fault}")
    print("test result: FAILED. 0 passed; 1 failed" if faults else "test result: ok. 1 passed; 0 failed")
    return int(bool(faults))


class Client:
    """A client of a node. Unless a subclass reconnects, it sends no message twice."""

    reconnects = False

    def __init__(self, name: str, is_persistent: bool, login: tuple[str, str] | None, ca: Path | None = None) -> None:
        self.name = name
        self.mqtt = paho.Client(
            CallbackAPIVersion.VERSION2, name, clean_session=not is_persistent, reconnect_on_failure=self.reconnects
        )
        self.mqtt.max_inflight_messages_set(0)
        if login:
            self.mqtt.username_pw_set(*login)
        if ca:
            self.mqtt.tls_set(str(ca))

    def connect(self, port: int) -> None:
        self.mqtt.connect("127.0.0.1", port, keepalive=WAIT_S_MAX)
        self.mqtt.loop_start()
        self.wait_for("its CONNACK", self.mqtt.is_connected)

    def wait_for(self, what: str, is_done: Callable[[], object]) -> None:
        wait_for(what, lambda: is_done() or not self.mqtt.socket(), pause_s=0.005)
        if not is_done():
            raise SystemExit(f"{self.name} lost its connection while it waited for {what}")

    def close(self) -> None:
        self.mqtt.disconnect()
        self.mqtt.loop_stop()


class Publisher(Client):
    """Publishes at QoS 1. It speaks MQTT 3.1.1, where each PUBACK means that the node has accepted the message."""

    def __init__(self, name: str, topic: str, login: tuple[str, str] | None = None, ca: Path | None = None) -> None:
        super().__init__(name, False, login, ca)
        self.topic = topic
        self.numbers: dict[int, int] = {}
        self.acknowledged_ids: list[int] = []
        self.mqtt.on_publish = lambda _client, _data, packet_id, *_: self.acknowledged_ids.append(packet_id)

    def publish(self, numbers: range, payloads: Payloads, window: int) -> None:
        """Returns while up to `window` messages still wait for their PUBACK."""
        for number in numbers:
            self.wait_for("a PUBACK", lambda: self.in_flight() < window)
            packet_id = self.mqtt.publish(self.topic, payloads(number), qos=1).mid
            assert packet_id not in self.numbers, "one publisher sends at most 65,535 messages"
            self.numbers[packet_id] = number

    def finish(self) -> None:
        self.wait_for("the last PUBACK", lambda: self.in_flight() == 0)
        self.close()

    def in_flight(self) -> int:
        return len(self.numbers) - len(self.acknowledged_ids)

    def acknowledged(self) -> set[int]:
        return {self.numbers[packet_id] for packet_id in self.acknowledged_ids}


class Subscriber(Client):
    """Has a persistent session. It compares each payload with the one that was sent under that number."""

    def __init__(
        self, name: str, payloads: Payloads, number_of: Callable[[bytes], int], login: tuple[str, str] | None = None
    ) -> None:
        super().__init__(name, True, login)
        self.payloads, self.number_of = payloads, number_of
        self.arrivals: Counter[int] = Counter()
        self.changed = 0
        self.mqtt.on_message = lambda _client, _data, message: self.receive(bytes(message.payload))

    def subscribe(self, topic: str) -> None:
        reasons: list[ReasonCode] = []
        self.mqtt.on_subscribe = lambda _client, _data, _id, codes, _properties: reasons.extend(codes)
        self.mqtt.subscribe(topic, qos=1)
        self.wait_for("its SUBACK", lambda: reasons)
        if reasons[0].value != 1:
            raise SystemExit(f"the subscription to {topic} got the answer: {reasons[0]}")

    def receive(self, payload: bytes) -> None:
        try:
            number = self.number_of(payload)
        except (ValueError, KeyError):
            number = None
        if number is not None and payload == self.payloads(number):
            self.arrivals[number] += 1
        else:
            self.changed += 1

    def judge(self, acknowledged: set[int], needs_order: bool = True) -> list[str]:
        """Prints the counts, and returns the faults. QoS 1 allows repeats."""
        missing = sorted(acknowledged - self.arrivals.keys())
        repeats = self.arrivals.total() - len(self.arrivals)
        print(
            f"{len(acknowledged)} acknowledged, {len(acknowledged) - len(missing)} of them arrived, "
            f"{len(missing)} missing, {self.changed} changed, {repeats} repeated"
        )
        faults = []
        if missing:
            faults.append(f"{len(missing)} acknowledged messages are missing, from {missing[0]} to {missing[-1]}")
        if self.changed:
            faults.append(f"{self.changed} payloads were changed")
        if needs_order and list(self.arrivals) != sorted(self.arrivals):
            faults.append("the messages arrived out of order")
        return faults
