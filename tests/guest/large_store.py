"""Fills a store beyond what 32 bits can count, kills the node, and reads every message back.

    large_store.py FOLDER COMMAND...

COMMAND starts the program. The messages wait for a persistent session, under the default limits. The store is deleted
at the end. tests/guest/run starts this script in a network of its own.
"""

import random
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from clients import Publisher, Subscriber, is_listening, report, wait_for

MESSAGES = 4400
MESSAGE_BYTES = 1 << 20
WINDOW = 8
PORT = 1883
TOPIC = "camera/picture"
# By default, queues may take half of the disk.
FREE_BYTES_MIN = 12 * 10**9
NOISE = random.Random(0).randbytes(16 * MESSAGE_BYTES)


def picture(number: int) -> bytes:
    """Each message has its own part of the noise, which the store cannot compress."""
    start = number * 1_000_003 % (len(NOISE) - MESSAGE_BYTES)
    return number.to_bytes(4) + NOISE[start : start + MESSAGE_BYTES - 4]


def start(program: list[str], data: Path, log: Path) -> subprocess.Popen[bytes]:
    with log.open("a") as file:
        node = subprocess.Popen([*program, "node", "--set", f"node.data_dir={data}"], stdout=file, stderr=file)
    wait_for("the node", lambda: is_listening(PORT) or node.poll() is not None)
    if node.poll() is not None:
        raise SystemExit(f"the node did not start; see {log}")
    return node


def subscriber() -> Subscriber:
    client = Subscriber("archive", picture, lambda payload: int.from_bytes(payload[:4]))
    client.connect(PORT)
    return client


def publish(numbers: range) -> set[int]:
    camera = Publisher("camera", TOPIC)
    camera.connect(PORT)
    camera.publish(numbers, picture, WINDOW)
    camera.finish()
    return camera.acknowledged()


def check(program: list[str], data: Path, log: Path) -> list[str]:
    node = start(program, data, log)
    archive = subscriber()
    archive.subscribe(TOPIC)
    archive.close()
    acknowledged = publish(range(MESSAGES))
    node.kill()
    node.wait()
    store_bytes = sum(file.stat().st_blocks * 512 for file in data.rglob("*"))
    print(f"the node is killed, and its store has {store_bytes} bytes")
    faults = [] if store_bytes > 1 << 32 else ["the store is not larger than 4 GiB"]

    node = start(program, data, log)
    # A topic keeps its order, so this message marks the end of the queue.
    acknowledged |= publish(range(MESSAGES, MESSAGES + 1))
    archive = subscriber()
    archive.wait_for("the end of the queue", lambda: MESSAGES in archive.arrivals)
    archive.close()
    node.terminate()
    if node.wait() != 0:
        faults.append(f"the node has ended with code {node.returncode}; see {log}")
    return faults + archive.judge(acknowledged)


def main() -> int:
    folder, program = Path(sys.argv[1]), sys.argv[2:]
    if shutil.disk_usage(folder).free < FREE_BYTES_MIN:
        raise SystemExit(f"the check needs {FREE_BYTES_MIN // 10**9} GB of free space in {folder}")
    log = folder / "large_store.log"
    log.write_bytes(b"")
    with tempfile.TemporaryDirectory(dir=folder, ignore_cleanup_errors=True) as work:
        return report(check(program, Path(work) / "data", log))


if __name__ == "__main__":
    sys.exit(main())
