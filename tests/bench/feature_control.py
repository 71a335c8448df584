"""The steps of tests/bench/features for wired control: Modbus units behind gateways, each with a pump that a rule holds."""

import contextlib
import random
import socketserver
import struct
import threading
import time
from typing import Any

from feature_setup import Feature, reaches, received
from steps import REPEATS, Counts, Step, batched

DEVICES_A_UNIT = 40
UNITS_A_GATEWAY = 25
# The addresses of the registers. Those up to REGISTERS are further readings.
RUN, LEVEL, SPEED, REGISTERS = 0, 1, 2, 8
READ_REGISTERS, WRITE_REGISTER = 3, 6


class Control(Feature):
    title = "control"

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.names = self.names[: max(size // DEVICES_A_UNIT, REPEATS)]
        self.units = {name: [0, 50, *[0] * (REGISTERS - 2)] for name in self.names}
        self.start()

    def jobs(self) -> dict[str, Step]:
        return {
            "`config reload` adds a unit with 8 registers for each 40 devices": self.add_units,
            "a command to each unit, with its outcome": self.send_commands,
            "a desired value for each unit": self.desire,
            "add a rule that holds each pump": self.add_holds,
            "all levels fall, and the pumps start": lambda: self.follow_level(10, 1),
            "five seconds of polls and holds": lambda: time.sleep(5),
            "`hardware ls`": lambda: (self.listed("hardware ls"), len(self.names)),
            "20 lists of the hardware over HTTP": self.repeats(lambda _: len(self.get("hardware")["devices"]) == len(self.names)),
            "a person stops each pump": self.take_in_hand,
            "20 lists of the problems, with one for each pump": self.repeats(lambda _: self.get("problems")["problems"]),
            "= `hardware auto`": lambda: self.give_back(self.names[:1], by_command=True),
            "give each other pump back over HTTP": lambda: self.give_back(self.names[1:], by_command=False),
            "all levels rise, and the pumps stop": lambda: self.follow_level(95, 0),
        }

    def units_with(self, register: int, value: int, names: list[str] | None = None) -> Counts:
        chosen = names or self.names
        return reaches(lambda: sum(self.units[name][register] == value for name in chosen), len(chosen), 0.05)

    def resources(self, name: str) -> list[dict[str, Any]]:
        return [it for device in self.get("hardware")["devices"] for it in device["resources"] if it["name"] == name]

    def add_units(self) -> Counts:
        sections = []
        for names in batched(self.names, UNITS_A_GATEWAY):
            port = serve_units([self.units[name] for name in names])
            sections += [section(name, port, address) for address, name in enumerate(names, 1)]
        self.hub.configure("units", "".join(sections))
        self.hub.outpost("config reload")
        return reaches(lambda: sum(it["value"] == 50 for it in self.resources("level")), len(self.names), 0.5)

    def send_commands(self) -> Counts:
        outcomes = self.reader("hw/+/speed/result")
        self.send([(f"hw/{name}/speed/set", "1200") for name in self.names])
        return min(received(outcomes, len(self.names), lambda outcome: b'"done"' in outcome), self.units_with(SPEED, 1200))

    def desire(self) -> Counts:
        for name in self.names:
            self.ask("POST", f"/things/{self.hub.name}:{name}/shadow", {"state": {"desired": {"speed": 1450}}})
        return self.units_with(SPEED, 1450)

    def add_holds(self) -> Counts:
        for name in self.names:
            sql = f"""SELECT VALUE CASE WHEN wired('{name}/level') > 90 THEN 0 WHEN wired('{name}/level') < 20 THEN 1 END FROM "$timer/1s" """
            self.ask("PUT", f"/api/v1/rules/fill-{name}", {"sql": sql, "actions": [{"hold": {"output": f"{name}/run"}}]})
        return reaches(lambda: sum(bool(it.get("holder")) for it in self.resources("run")), len(self.names), 0.5)

    def follow_level(self, level: int, run: int) -> Counts:
        for unit in self.units.values():
            unit[LEVEL] = level
        return self.units_with(RUN, run)

    def take_in_hand(self) -> Counts:
        self.send([(f"hw/{name}/run/set", "0") for name in self.names])
        return self.units_with(RUN, 0)

    def give_back(self, names: list[str], by_command: bool) -> Counts:
        for name in names:
            if by_command:
                self.hub.outpost(f"hardware auto {name}/run")
            else:
                self.ask("POST", f"/api/v1/cluster/hardware/auto?output={name}/run")
        return self.units_with(RUN, 1, names)


def section(name: str, port: int, address: int) -> str:
    readings = "".join(f"settings.registers.reading_{it} = {{ address = {it}, scale = 0.1 }}\n" for it in range(SPEED + 1, REGISTERS))
    return f"""
[[hardware.device]]
name = "{name}"
driver = "modbus"
port = "tcp://127.0.0.1:{port}"
address = {address}
safe = {{ run = 0 }}
settings.registers.run = {{ address = {RUN}, writable = true }}
settings.registers.level = {{ address = {LEVEL} }}
settings.registers.speed = {{ address = {SPEED}, writable = true }}
{readings}"""


def serve_units(units: list[list[int]]) -> int:
    """Starts a Modbus TCP gateway, and returns its port. The last register of a unit changes with each poll."""

    class Gateway(socketserver.StreamRequestHandler):
        disable_nagle_algorithm = True

        def handle(self) -> None:
            with contextlib.suppress(ConnectionError):
                while request := self.rfile.read(12):
                    self.wfile.write(answer(request, units[request[6] - 1]))

    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Gateway)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_address[1]


def answer(request: bytes, unit: list[int]) -> bytes:
    function, address, value = struct.unpack(">BHH", request[7:])
    if function == WRITE_REGISTER:
        unit[address] = value
        return request
    assert function == READ_REGISTERS, f"the function {function} is not simulated"
    unit[-1] = random.randrange(2_250, 2_350)
    return request[:4] + struct.pack(f">HBBB{value}H", 3 + 2 * value, request[6], function, 2 * value, *unit[address : address + value])
