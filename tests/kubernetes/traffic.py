"""Numbered messages through the Service for MQTT, counted at a subscriber, while pods come and go."""

import itertools
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from clients import Client, Publisher, Subscriber, wait_for

PORT = 8883
PAUSE_S = 0.2
# A client notices a pod that has gone without a word after this time, and half of it again.
KEEP_ALIVE_S = 30


def payload(number: int) -> bytes:
    return b"%d" % number


class ReturningPublisher(Publisher):
    reconnects = True


class ReturningSubscriber(Subscriber):
    reconnects = True


class Traffic:
    """A publisher and a persistent subscriber that reconnect, and a session that gets its messages only at the end."""

    def __init__(self, host: str, password: str, ca: Path, name: str = "main") -> None:
        self.host, self.login, self.ca = host, ("admin", password), ca
        self.name, self.topic = name, f"count/{name}"
        self.numbers = itertools.count()
        self.acknowledged: set[int] = set()
        self.online, absent = self.subscriber("online"), self.subscriber("absent")
        for subscriber in (self.online, absent):
            subscriber.subscribe(self.topic)
        absent.close()

    @contextmanager
    def flowing(self) -> Iterator[None]:
        """Publishes during the block. Afterwards each acknowledged message must have arrived."""
        publisher, is_over = (
            ReturningPublisher(f"{self.name}-counter", self.topic, self.login, self.ca),
            threading.Event(),
        )
        self.connect(publisher)

        def publish() -> None:
            for number in self.numbers:
                publisher.numbers[publisher.mqtt.publish(self.topic, payload(number), qos=1).mid] = number
                if is_over.wait(PAUSE_S):
                    return

        thread = threading.Thread(target=publish, daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()
        wait_for("the last PUBACK", lambda: publisher.in_flight() == 0)
        publisher.close()
        self.acknowledged |= publisher.acknowledged()
        judge(self.online, publisher.acknowledged())

    def finish(self) -> None:
        self.online.close()
        absent = self.subscriber("absent")
        judge(absent, self.acknowledged)
        absent.close()

    def subscriber(self, name: str) -> Subscriber:
        subscriber = ReturningSubscriber(f"{self.name}-{name}", payload, int, self.login)
        subscriber.mqtt.tls_set(str(self.ca))
        self.connect(subscriber)
        return subscriber

    def connect(self, client: Client) -> None:
        client.mqtt.reconnect_delay_set(1, 2)
        client.mqtt.connect_async(self.host, PORT, KEEP_ALIVE_S)
        client.mqtt.loop_start()
        wait_for(f"the CONNACK of {client.name}", client.mqtt.is_connected)


def judge(subscriber: Subscriber, acknowledged: set[int]) -> None:
    """Waits while messages still arrive. The move of a session may change their order."""
    assert acknowledged, "no message was acknowledged"
    count, since = -1, time.monotonic()
    while not acknowledged <= set(subscriber.arrivals) and time.monotonic() - since < 4 * KEEP_ALIVE_S:
        if count != len(subscriber.arrivals):
            count, since = len(subscriber.arrivals), time.monotonic()
        time.sleep(PAUSE_S)
    print(f"the subscriber {subscriber.name}: ", end="")
    faults = subscriber.judge(acknowledged, needs_order=False)
    assert not faults, faults
