"""The common part of the features in tests/bench/features: a hub with devices, and ways to count at the far end."""

import contextlib
import functools
import json
import random
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import packets
import sites
from steps import REPEATS, Counts, Setup, Step

# A step gives up when its count has not changed for so long.
PATIENCE_S = 30


class Feature(Setup):
    title: str
    settle_s_max = 5

    def __init__(self, size: int, binary: Path | None = None) -> None:
        super().__init__(self.title, size, binary)
        self.names = [f"pump-{number:06}" for number in random.sample(range(1_000_000), size)]
        self.hub.configure("alarms", sites.ALARM_SINK)
        self.alarms = webhook()
        self.alarms.clear()

    def jobs(self) -> dict[str, Step]:
        raise NotImplementedError

    def steps(self) -> dict[str, Step]:
        return {re.sub("^(= )?", rf"\1{self.title}: ", name): step for name, step in self.jobs().items()}

    def get(self, path: str) -> Any:
        return json.loads(self.ask("GET", f"/api/v1/{path}"))

    def listed(self, command: str, at: sites.Machine | None = None) -> int:
        """The number of devices that a command prints."""
        return len(set(re.findall(r"pump-\d+", (at or self.hub).outpost(command))))

    def repeats(self, is_right: Callable[[str], object]) -> Step:
        """A step that does the same for some devices, and counts the right answers."""
        return lambda: (sum(bool(is_right(name)) for name in random.sample(self.names, REPEATS)), REPEATS)

    def reader(self, topic_filter: str, at: sites.Machine | None = None) -> sites.Client:
        client = self.client(f"reader-{random.getrandbits(32)}", at)
        client.subscribe(topic_filter)
        client.socket.settimeout(PATIENCE_S)
        return client


@functools.cache
def webhook() -> list[dict[str, Any]]:
    return sites.serve_webhook()


def reaches(count: Callable[[], int], right: int, every_s: float = 0.2) -> Counts:
    """Waits until the count is right, or no longer changes."""
    last, changed = -1, time.monotonic()
    while (got := count()) != right and time.monotonic() - changed < PATIENCE_S:
        if got != last:
            last, changed = got, time.monotonic()
        time.sleep(every_s)
    return got, right


def messages(client: sites.Client) -> Iterator[tuple[str, bytes]]:
    """Acknowledges and yields the messages of QoS 1, until the client's time-out."""
    with contextlib.suppress(TimeoutError):
        while True:
            yield from acknowledged(client, client.read())


def acknowledged(client: sites.Client, found: list[tuple[int, bytes]]) -> list[tuple[str, bytes]]:
    """The topic and the payload of each message among these packets. All must have QoS 1."""
    bodies = [(body, 2 + int.from_bytes(body[:2])) for kind, body in found if kind == packets.PUBLISH]
    client.socket.sendall(b"".join(packets.packet(packets.PUBACK << 4, body[end : end + 2]) for body, end in bodies))
    return [(body[2:end].decode(), body[end + 2 :]) for body, end in bodies]


def received(client: sites.Client, right: int, weight: Callable[[bytes], int] = lambda _: 1) -> Counts:
    """Adds up the weights of a client's messages until the sum is reached, and closes the client."""
    got = 0
    for _, payload in messages(client):
        if (got := got + weight(payload)) >= right:
            break
    client.socket.close()
    return got, right
