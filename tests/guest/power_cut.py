"""Installs the arm64 package on an emulated gateway, and cuts the power while a backlog grows.

The gateway joins a hub on this machine, as docs/guides/leaves.md describes. A device publishes readings while the hub's
address is gone. QEMU is killed with readings in flight. After the next boot, a subscriber of the hub must get each
reading that the gateway has acknowledged. tests/guest/run starts this script in a network of its own.
"""

import argparse
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from clients import Publisher, Subscriber, is_listening, report, wait_for
from machine import MQTT_PORT, Machine

READINGS = 20_000
WINDOW = 100
HUB_ADDRESS = "203.0.113.10"
HUB_MQTT_PORT = 1883
DEVICE = "site-1-pump"
TOPIC = f"site-1/{DEVICE}/reading"
# A board without a clock chip wakes up in the past.
CLOCK_AFTER_CUT = "1970-01-02T00:00:00"
MEMORY = "grep -hE 'MemTotal|MemAvailable|VmHWM|RssAnon' /proc/meminfo /proc/$(pidof outpost)/status"


def reading(number: int) -> bytes:
    return json.dumps({"number": number, "bar": number * 7919 % 1000 / 100, "note": ""}).encode().ljust(200)


def set_link(is_up: bool) -> None:
    subprocess.run(["ip", "address", "add" if is_up else "delete", f"{HUB_ADDRESS}/32", "dev", "lo"], check=True)


class Hub:
    def __init__(self, program: Path, folder: Path, log: Path) -> None:
        self.program, self.folder = program, folder
        folder.mkdir()
        printed = self.run("init --dir . --name cloud-1")
        self.login = ("admin", re.findall(r"^ +password +(\S+)", printed, re.MULTILINE)[0])
        self.run(f"leaf init --advertise {HUB_ADDRESS}:17447")
        with log.open("w") as file:
            self.node = subprocess.Popen([program, "node", "-c", "outpost.toml"], cwd=folder, stdout=file, stderr=file)
        wait_for("the hub", lambda: is_listening(HUB_MQTT_PORT) and is_listening(18080))

    def run(self, arguments: str) -> str:
        command = [str(self.program), *arguments.split()]
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise SystemExit(f"`outpost {arguments}` has failed at the hub: {done.stderr}")
        return done.stdout


def install(gateway: Machine, hub: Hub) -> None:
    gateway.run(f"head -c {gateway.package.stat().st_size} /dev/vdb >/var/tmp/outpost.deb")
    gateway.run("apt install -y -o Dpkg::Use-Pty=0 /var/tmp/outpost.deb")
    gateway.run("systemctl is-active outpost && outpost --version")
    gateway.run(hub.run("leaf add site-1").strip())


def disable_syncs(gateway: Machine) -> None:
    folder = "/run/systemd/system/outpost.service.d"
    gateway.run(
        f"mkdir {folder}; printf '[Service]\\nEnvironment=LD_PRELOAD=libeatmydata.so\\n' >{folder}/no_sync.conf"
    )
    gateway.run("systemctl daemon-reload && systemctl restart outpost && sync")


def check(gateway: Machine, hub: Hub, work: Path, without_sync: bool) -> list[str]:
    cloud = Subscriber("cloud", reading, lambda payload: json.loads(payload)["number"], hub.login)
    cloud.connect(HUB_MQTT_PORT)
    cloud.subscribe(TOPIC)
    login = (DEVICE, hub.run(f"device add {DEVICE} --key-only").strip())

    def device() -> Publisher:
        publisher = Publisher(DEVICE, TOPIC, login, work / "ca.pem")
        publisher.connect(MQTT_PORT)
        return publisher

    gateway.boot()
    install(gateway, hub)
    (work / "ca.pem").write_text(gateway.run("cat /etc/outpost/ca.pem"))
    gateway.run(f"until outpost device ls | grep {DEVICE}; do sleep 2; done")
    first = device()
    first.publish(range(1), reading, WINDOW)
    first.finish()
    cloud.wait_for("a reading over the link", lambda: 0 in cloud.arrivals)

    set_link(False)
    if without_sync:
        disable_syncs(gateway)
    gateway.note(f"the link is cut, and the device publishes {READINGS} readings")
    backlog = device()
    backlog.publish(range(1, READINGS - 5 * WINDOW), reading, WINDOW)
    gateway.run(f"outpost status; {MEMORY}")
    restarts = gateway.run("systemctl show --property NRestarts --value outpost")
    gateway.run("echo written >/var/tmp/not_synced")
    backlog.publish(range(READINGS - 5 * WINDOW, READINGS), reading, WINDOW)
    gateway.cut_power()
    # The acknowledgements that were on their way count too.
    wait_for("the end of the device's connection", lambda: not backlog.mqtt.socket())
    gateway.note(f"{backlog.in_flight()} readings were in flight")
    faults = []
    if len(cloud.arrivals) > 1:
        faults.append("readings reached the hub while the link was cut")

    gateway.boot(CLOCK_AFTER_CUT)
    if gateway.run("cat /var/tmp/not_synced 2>/dev/null || true").startswith("written"):
        faults.append("a file without a sync has survived, so the power cut proves nothing")
    gateway.run("until systemctl is-active outpost; do sleep 2; done")
    # A topic keeps its order, so this reading marks the end of the backlog.
    last = device()
    last.publish(range(READINGS, READINGS + 1), reading, WINDOW)
    last.finish()
    gateway.note("the link is back")
    set_link(True)
    cloud.wait_for("the end of the backlog", lambda: READINGS in cloud.arrivals)
    gateway.run(f"outpost status; {MEMORY}")
    gateway.note("the hub shows:\n" + hub.run("leaf ls"))
    restarts += gateway.run("systemctl show --property NRestarts --value outpost")
    if restarts.split() != ["0", "0"]:
        faults.append("systemd had to restart the node")
    return faults + cloud.judge(backlog.acknowledged())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("package", type=Path)
    parser.add_argument("hub", type=Path)
    parser.add_argument("--without-sync", action="store_true")
    options = parser.parse_args()
    folder: Path = options.folder
    with tempfile.TemporaryDirectory(dir=folder) as name:
        work = Path(name)
        set_link(True)
        hub = Hub(options.hub.resolve(), work / "hub", folder / "hub.log")
        gateway = Machine(folder / "image", work / "disk", options.package.resolve(), folder / "guest.log")
        try:
            return report(check(gateway, hub, work, options.without_sync))
        finally:
            hub.node.kill()
            hub.node.wait()


if __name__ == "__main__":
    sys.exit(main())
