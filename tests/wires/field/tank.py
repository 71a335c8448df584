"""The plant of the guide to control, as three pymodbus units on a serial line. Prints the `port` for the node.

Usage: tank.py [LOSS [SEED]]. The line loses that share of the frames in each direction, such as 0.1.
A line on standard input sets a value, as in `tank 95`. Each write to the pump prints `pump VALUE SECONDS`, by the monotonic clock.
"""

import asyncio
import functools
import os
import random
import sys
import threading
import time
import tty

from pymodbus.server import ModbusSerialServer
from pymodbus.simulator import DataType, SimData, SimDevice

UNITS = {"pump": 1, "tank": 2, "valve": 3}
VALUES = {"pump": 0, "tank": 10, "valve": 1}


async def serve(name, _function, _first, _address, _count, registers, written):
    if written:
        VALUES[name] = written[0]
        print(name, written[0], time.monotonic(), flush=True)
    registers[0] = VALUES[name]


def follow_input():
    for line in sys.stdin:
        name, value = line.split()
        VALUES[name] = int(value)


def null_modem(loss, dice):
    """The names of two connected pseudo-terminals. Each end writes a frame at once."""

    def pass_on(source, sink):
        frame = os.read(source, 512)
        if dice.random() >= loss:
            os.write(sink, frame)

    (a, a_end), (b, b_end) = os.openpty(), os.openpty()
    for source, sink, end in (a, b, a_end), (b, a, b_end):
        tty.setraw(end)
        asyncio.get_running_loop().add_reader(source, pass_on, source, sink)
    return os.ttyname(a_end), os.ttyname(b_end)


async def main(loss="0", seed="1"):
    own, port = null_modem(float(loss), random.Random(seed))
    units = [
        SimDevice(
            unit,
            [SimData(0, values=0, datatype=DataType.REGISTERS)],
            action=functools.partial(serve, name),
        )
        for name, unit in UNITS.items()
    ]
    server = ModbusSerialServer(units, port=own, baudrate=9600, ignore_missing_devices=True)
    await server.serve_forever(background=True)
    threading.Thread(target=follow_input, daemon=True).start()
    print(port, flush=True)
    await asyncio.Future()


asyncio.run(main(*sys.argv[1:]))
