"""Runs the same steps at several sizes, and prints their costs as a table. For tests/bench/sizes and tests/bench/features.

The CPU time of a step includes the work that the step leaves behind, such as a compaction of the store: the count ends where the
first second begins in which the nodes are as quiet as when idle. Nothing is subtracted, so a long step includes the idle cost of its time.
"""

import argparse
import hashlib
import http.client
import json
import random
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn, TypeVar

import packets
import sites
from cpu_time import cpu_ns
from processes import FOLDER, Process, program

Item = TypeVar("Item")
# The count that a step has got, and the right one.
Counts = tuple[int, int]
Step = Callable[[], Counts | None]

CONNECTING_AT_ONCE = 200
REPEATS = 20
PINGREQ, DISCONNECT = b"\xc0\0", b"\xe0\0"
# Pings cost the hub more than all its idle work, so they are rarer after the step.
PING_EVERY_S, SETTLING_PING_EVERY_S = 0.01, 0.05
SAMPLES_A_SECOND = 10
# Idle seconds differ, so a second is quiet up to this multiple of the last idle one, plus the margin.
QUIET_FACTOR, QUIET_MARGIN_S = 1.5, 0.003


@dataclass
class Cost:
    cpu_s: float
    ping_s: float
    # The CPU time of an idle second after the step, with that of the pings.
    idle_s: float
    fault: str


class Setup:
    """A hub from `outpost init` with its clients. A subclass starts the hub, and has the steps."""

    # Nodes that stay busier for so long after a step have a new idle cost.
    settle_s_max = 30

    def __init__(self, name: str, size: int, binary: Path | None = None) -> None:
        self.size = size
        self.hub = sites.Machine(f"{name}-{size}", binary)
        self.hub.create("init", "--name", self.hub.name)
        self.hub.outpost(f"leaf init --advertise {self.hub.address}")
        # The steps keep both cores busy. The history would then leave messages out, and say so, and its steps would have no work.
        self.hub.configure("cpu", "cpu.shed = []\n")
        self.token = (self.hub.folder / "api.token").read_text().strip()
        # The CPU time is that of all machines that have a pinger.
        self.pingers: dict[sites.Machine, sites.Client] = {}

    def steps(self) -> dict[str, Step]:
        """A name that begins with = is the same job at any size."""
        raise NotImplementedError

    def start(self) -> None:
        self.hub.start()
        trust = ssl.create_default_context(cafile=self.hub.folder / "ca.pem")
        self.web = http.client.HTTPSConnection("localhost", self.hub.http, context=trust, timeout=120)
        self.tool = self.client("tool")
        self.tool.socket.settimeout(300)
        self.include(self.hub)

    def include(self, machine: sites.Machine) -> None:
        """Measures a machine that has just started."""
        self.pingers[machine] = self.client(f"pinger-{machine.name}", machine)

    def stop(self) -> None:
        for machine in self.pingers:
            machine.stop()

    def client(self, client_id: str, at: sites.Machine | None = None) -> sites.Client:
        at = at or self.hub
        return sites.Client(at, client_id, ("admin", at.password))

    def add_devices(self, names: list[str], at: sites.Machine | None = None) -> None:
        file = FOLDER / "devices.txt"
        file.write_text("".join(f"{name} sha256:{key_of(key_of(name))} device\n" for name in names))
        (at or self.hub).outpost(f"device import {file}")

    def ask(self, method: str, path: str, body: object = None, login: str = "") -> bytes:
        headers = {"Authorization": login or f"Bearer {self.token}", "Content-Type": "application/json"}
        self.web.request(method, path, None if body is None else json.dumps(body), headers)
        answer = self.web.getresponse()
        text = answer.read()
        if answer.status >= 300:
            sys.exit(f"{method} {path}: {answer.status} {text[:300]!r}")
        return text

    def send(self, messages: list[tuple[str, str]]) -> None:
        for batch in batched(messages, 100):
            self.tool.socket.sendall(b"".join(packets.publish_acked(it[0], n, it[1]) for n, it in enumerate(batch)))
            wait_for(self.tool, packets.PUBACK, len(batch))


class Device(sites.Client):
    """A client that does not wait for its CONNACK, so that many can connect at once."""

    def __init__(self, hub: sites.Machine, name: str, first_packets: bytes) -> None:
        self.name = name
        # One address has too few ports.
        self.socket = socket.create_connection(("127.0.0.1", hub.mqtt), 60, (f"127.0.1.{random.randrange(1, 250)}", 0))
        self.buffer = bytearray()
        self.socket.sendall(packets.connect(name, True, login=(name, key_of(name))) + first_packets)

    def leave(self) -> None:
        self.socket.sendall(DISCONNECT)
        self.socket.close()


def key_of(name: str) -> str:
    return hashlib.sha256(name.encode()).hexdigest()


def batched(items: list[Item], size: int) -> list[list[Item]]:
    return [items[start : start + size] for start in range(0, len(items), size)]


def wait_for(client: sites.Client, kind: int, count: int) -> None:
    while count > 0:
        count -= sum(found == kind for found, _ in client.read())


def parser_of(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--profile", type=Path)
    return parser


def compare(setups: Sequence[Callable[[int], Setup]], sizes: list[int], profiles: Path | None) -> NoReturn:
    """Prints the table, and fails if a step has got a wrong count."""
    if not profiles:  # in a user namespace, perf may record nothing
        sites.enter_namespaces()
    print(subprocess.run([program(), "--version"], capture_output=True, text=True, check=True).stdout)
    runs = [dict[str, Cost]() for _ in sizes]
    for make in setups:
        for size, costs in zip(sizes, runs, strict=True):
            run_steps(make(size), costs, profiles if size == sizes[-1] else None)
    print("| step | " + " | ".join(f"{size:,}: CPU s" for size in sizes) + " | ratio | longest ping, ms | then idle, CPU ms a second |")
    print("|---" * (len(runs) + 4) + "|")
    for name, last in runs[-1].items():
        cells = [f"{run[name].cpu_s:.3f} {run[name].fault}".strip() for run in runs]
        cells += [f"{last.cpu_s / runs[0][name].cpu_s:.1f}", f"{last.ping_s * 1000:.0f}", f"{last.idle_s * 1000:.0f}"]
        print(f"| {name} | " + " | ".join(cells) + " |")
    sys.exit(any(cost.fault for run in runs for cost in run.values()))


def run_steps(setup: Setup, costs: dict[str, Cost], profiles: Path | None) -> None:
    meter = Meter(setup)
    for number, (name, step) in enumerate(setup.steps().items(), len(costs)):
        pids = ",".join(str(machine.process.pid) for machine in setup.pingers)
        record = ["perf", "record", "-qF199", "--call-graph=dwarf,16384", "-p", pids, "-o", f"{profiles}/{number}"]
        perf = Process(record, stop_signal=signal.SIGINT) if profiles else None
        cost = costs[name] = meter.measure(step)
        if perf:
            perf.stop()
        figures = f"{cost.cpu_s:.3f} s, ping {cost.ping_s:.3f} s, idle {cost.idle_s:.3f} s"
        print(f"{setup.size}: {number} {name}: {figures} {cost.fault}", file=sys.stderr, flush=True)
    setup.stop()


class Meter:
    def __init__(self, setup: Setup) -> None:
        self.setup = setup
        # The last reading of each process, also of one that a step has killed.
        self.used_s: dict[Process, float] = {}
        # The first second after the start is the first estimate of an idle one, and the next steps correct it.
        self.idle_s = float("inf")
        self.measure(lambda: None)

    def measure(self, step: Step) -> Cost:
        has_ended, waits = threading.Event(), [0.0]
        pings = [threading.Thread(target=self.ping_until, args=(it, has_ended, waits), daemon=True) for it in self.setup.pingers]
        before = self.cpu_s()
        self.setup.web.close()  # the hub may have closed the idle connection; the next request opens a new one
        self.ping_every_s = PING_EVERY_S
        for ping in pings:
            ping.start()
        got, right = step() or (0, 0)
        self.ping_every_s = SETTLING_PING_EVERY_S
        after = self.settle()
        has_ended.set()
        for ping in pings:
            ping.join()
        return Cost(after - before, max(waits), self.idle_s, "" if got == right else f"{got:,} instead of {right:,}")

    def cpu_s(self) -> float:
        for machine in self.setup.pingers:
            if machine.process.poll() is None:
                self.used_s[machine.process] = float(cpu_ns(machine.process.pid)) / 1e9
        return sum(self.used_s.values())

    def settle(self) -> float:
        """Waits for a quiet second, and returns the CPU time at its beginning."""
        samples, seconds = [self.cpu_s()], list[float]()
        while len(samples) <= self.setup.settle_s_max * SAMPLES_A_SECOND and not (seconds and self.is_quiet(seconds[-1])):
            time.sleep(1 / SAMPLES_A_SECOND)
            samples.append(self.cpu_s())
            seconds = [end - start for start, end in zip(samples, samples[SAMPLES_A_SECOND:], strict=False)]
        if self.is_quiet(seconds[-1]):
            self.idle_s = seconds[-1]
            return samples[len(seconds) - 1]
        self.idle_s = min(seconds[-SAMPLES_A_SECOND:])
        return next(start for start, second in zip(samples, seconds, strict=False) if self.is_quiet(second))

    def is_quiet(self, second_s: float) -> bool:
        return second_s <= QUIET_FACTOR * self.idle_s + QUIET_MARGIN_S

    def ping_until(self, machine: sites.Machine, has_ended: threading.Event, waits: list[float]) -> None:
        while not has_ended.wait(self.ping_every_s):
            pinger, began = self.setup.pingers[machine], time.monotonic()
            try:
                pinger.socket.sendall(PINGREQ)
                pinger.read()
            except ConnectionError:
                continue  # the step has killed the node, and will connect a new pinger
            except TimeoutError:
                pass
            waits.append(time.monotonic() - began)
