"""A Modbus unit by pymodbus. Usage: unit.py tcp|rtu|rtu-over-tcp [PORT]. Prints the `port` for the node."""
import asyncio
import os
import sys
import tty

from pymodbus import FramerType
from pymodbus.server import ModbusSerialServer, ModbusTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice

UNIT = SimDevice(1, (
    [SimData(0, values=[True, False] * 8, datatype=DataType.BITS)],
    [SimData(0, values=[False, True] * 8, datatype=DataType.BITS)],
    [
        SimData(0, values=list(range(1000, 1010)), datatype=DataType.REGISTERS),
        SimData(10, values=230.1, datatype=DataType.FLOAT32),
        SimData(12, values=-5_000_000_000, datatype=DataType.INT64),
        SimData(16, values="pump", datatype=DataType.STRING),
    ],
    [SimData(0, values=list(range(2000, 2010)), datatype=DataType.REGISTERS)],
))


def null_modem():
    """The names of two connected pseudo-terminals."""
    (a, a_end), (b, b_end) = os.openpty(), os.openpty()
    for source, sink, end in (a, b, a_end), (b, a, b_end):
        tty.setraw(end)
        asyncio.get_running_loop().add_reader(source, lambda s, d: os.write(d, os.read(s, 512)), source, sink)
    return os.ttyname(a_end), os.ttyname(b_end)


async def main(kind, number=0):
    if kind == "rtu":
        own, port = null_modem()
        server = ModbusSerialServer(UNIT, port=own, baudrate=115200, ignore_missing_devices=True)
        await server.serve_forever(background=True)
    else:
        framer = FramerType.SOCKET if kind == "tcp" else FramerType.RTU
        server = ModbusTcpServer(UNIT, framer=framer, address=("127.0.0.1", int(number)), ignore_missing_devices=True)
        await server.serve_forever(background=True)
        port = "tcp://%s:%d" % server.transport.sockets[0].getsockname()
    print(port, flush=True)
    await asyncio.Future()


asyncio.run(main(*sys.argv[1:]))
