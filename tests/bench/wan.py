"""Network namespaces, and a line between two of them that runs in user space. Needs root and iproute2."""

import contextlib
import ctypes
import fcntl
import os
import queue
import random
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Callable

LIBC = ctypes.CDLL(None)
CLONE_NEWNET, TUNSETIFF, TUN_WITHOUT_HEADER = 0x40000000, 0x400454CA, 0x1001

Travelling = queue.SimpleQueue[tuple[float, bytes]]


def background(work: Callable[..., object], *arguments: object) -> None:
    def run() -> None:
        with contextlib.suppress(OSError, IndexError):  # the case has ended
            work(*arguments)

    threading.Thread(target=run, daemon=True).start()


class Namespace:
    """The calling thread is in the namespace that it has made or entered last, and so are its new sockets and processes."""

    def __init__(self) -> None:
        if LIBC.unshare(CLONE_NEWNET):
            raise SystemExit("cannot make a network namespace; run this as root")
        self.fd = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        self.run("ip link set lo up")

    def enter(self) -> None:
        if LIBC.setns(self.fd, CLONE_NEWNET):
            raise SystemExit("cannot enter a network namespace")

    def run(self, commands: str) -> None:
        self.enter()
        subprocess.run(["sh", "-ec", commands], check=True)

    def tun(self, address: str) -> int:
        self.enter()
        fd = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(fd, TUNSETIFF, struct.pack("16sH22x", b"line", TUN_WITHOUT_HEADER))
        self.run(f"ip addr add {address}/24 dev line; ip link set line up")
        return fd


class Line:
    """Carries the IPv4 packets between two TUN devices. `bytes` counts both directions, with the lost packets."""

    def __init__(self, a: int, b: int, rtt_s: float = 0.05, loss: float = 0, bytes_s: float = 1e9, mtu: int = 1500) -> None:
        self.rtt_s, self.loss, self.bytes_s, self.mtu = rtt_s, loss, bytes_s, mtu
        self.queue_s = 0.2
        self.blocks_udp = False
        self.bytes = 0
        for source, sink in (a, b), (b, a):
            travelling: Travelling = queue.SimpleQueue()
            background(self.accept, source, travelling)
            background(self.deliver, sink, travelling)

    def accept(self, source: int, travelling: Travelling) -> None:
        free_at = 0.0
        while packet := os.read(source, 2048):
            if packet[0] >> 4 != 4:
                continue
            self.bytes += len(packet)
            now = time.monotonic()
            is_blocked = len(packet) > self.mtu or (self.blocks_udp and packet[9] == socket.IPPROTO_UDP)
            if not is_blocked and free_at - now < self.queue_s and random.random() >= self.loss:
                free_at = max(now, free_at) + len(packet) / self.bytes_s
                travelling.put((free_at + self.rtt_s / 2, packet))

    def deliver(self, sink: int, travelling: Travelling) -> None:
        while True:
            due, packet = travelling.get()
            time.sleep(max(0, due - time.monotonic()))
            os.write(sink, packet)
