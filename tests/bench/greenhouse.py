"""The example `greenhouse` as a node of the benchmarks, and a publisher of its readings. For tests/bench/entities and takeovers."""

import shlex
import socket
from collections.abc import Iterable
from pathlib import Path

import packets
from processes import FOLDER, Node, find, prebuilt_program


def program(role: str) -> Path:
    """A script that runs the example for `node -c FILE`, and `outpost` for any other command. $GREENHOUSE names the example."""
    example, outpost = (shlex.quote(str(it)) for it in (find("GREENHOUSE", "dist/examples/greenhouse"), prebuilt_program()))
    script = FOLDER / f"greenhouse-{role}"
    if not script.exists():
        script.write_text(f'#!/bin/sh\nif [ "$1" = node ]; then exec {example} {role} "$3"; fi\nexec {outpost} "$@"\n')
        script.chmod(0o755)
    return script


def kind(node: Node, name: str) -> dict[str, object]:
    return next((it for it in node.get("entities")["kinds"] if it["name"] == name), {})


def publish(node: Node, messages: Iterable[tuple[str, int]], window: int) -> None:
    """Returns when the node has acknowledged all messages."""
    with socket.create_connection(("127.0.0.1", node.mqtt), 120) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(packets.connect(""))
        connection.recv(4)
        buffer = bytearray()
        unanswered = 0

        def read_until(most: int) -> None:
            nonlocal unanswered
            while unanswered > most:
                if not (data := connection.recv(65_536)):
                    raise ConnectionResetError
                buffer.extend(data)
                unanswered -= len(packets.take_packets(buffer))

        for number, (topic, value) in enumerate(messages):
            connection.sendall(packets.publish_acked(topic, number, str(value)))
            unanswered += 1
            read_until(window - 1)
        read_until(0)
