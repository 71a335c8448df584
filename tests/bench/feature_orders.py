"""The steps of tests/bench/features with devices that stay connected: orders to a site, and rollouts of firmware."""

import json
import os
import selectors
import time
from collections.abc import Callable

import packets
import sites
from feature_setup import PATIENCE_S, Feature, acknowledged, reaches
from processes import FOLDER, program, until
from steps import CONNECTING_AT_ONCE, Counts, Device, Step, batched, wait_for

# Each device has a socket, so these features have fewer devices than the others.
DEVICES_A_CONNECTED_ONE = 4


class Pumps:
    """Devices that apply their deltas and run their jobs, as those with an SDK of AWS do."""

    def __init__(self, at: sites.Machine, names: list[str], commands: str) -> None:
        self.at, self.commands = at, commands
        self.selector = selectors.DefaultSelector()
        self.versions = dict.fromkeys(names, "1.0")
        # The names of the devices, once for each time that one has carried out an order.
        self.done: list[str] = []
        # An answer can come again after a reconnect, so it counts only for a device that waits for one.
        self.running: set[str] = set()
        for batch in batched(names, CONNECTING_AT_ONCE):
            for device in [self.connect(name) for name in batch]:
                wait_for(device, packets.PUBACK, 1)

    def connect(self, name: str) -> Device:
        filters = [f"$aws/things/{name}/jobs/notify-next", f"$aws/things/{name}/shadow/update/delta", f"{self.commands}/{name}/#"]
        state: dict[str, object] = {"model": "P3", "firmware_version": self.versions[name]}
        device = Device(self.at, name, b"".join(packets.subscribe(it, 1) for it in filters) + report(name, state))
        self.selector.register(device.socket, selectors.EVENT_READ, device)
        return device

    def disconnect(self, device: Device) -> None:
        self.selector.unregister(device.socket)
        device.leave()

    def close(self) -> None:
        for key in list(self.selector.get_map().values()):
            self.disconnect(key.data)

    def carry_out(self) -> Counts:
        """Serves until each device has carried out one order."""
        self.done.clear()
        self.serve_until(lambda: len(self.done) >= len(self.versions))
        return len(self.done), len(self.versions)

    def serve_until(self, has_ended: Callable[[], bool]) -> None:
        active = time.monotonic()
        while time.monotonic() - active < PATIENCE_S:
            if not (ready := self.selector.select(0.2)) and has_ended():
                return
            for key, _ in ready:
                active = time.monotonic()
                for topic, payload in acknowledged(key.data, key.data.read()):
                    if key.data.socket.fileno() >= 0:
                        self.handle(key.data, topic, json.loads(payload))

    def handle(self, device: Device, topic: str, message: dict[str, dict[str, object]]) -> None:
        name, jobs = device.name, f"$aws/things/{device.name}/jobs"
        if topic.startswith(self.commands):
            self.done.append(name)
        elif topic.endswith("/delta"):
            device.socket.sendall(report(name, message["state"]))
            self.done.append(name)
        elif topic.endswith("/notify-next") and "execution" in message:
            device.socket.sendall(packets.publish_acked(f"{jobs}/start-next", 1, "{}"))
        elif topic.endswith("/start-next/accepted") and "execution" in message:
            self.running.add(name)
            result = {"status": "SUCCEEDED", "includeJobDocument": True}
            device.socket.sendall(packets.publish_acked(f"{jobs}/{message['execution']['jobId']}/update", 2, json.dumps(result)))
        elif topic.startswith(jobs) and topic.endswith("/update/accepted") and name in self.running:
            self.running.remove(name)
            self.done.append(name)
            if version := message["jobDocument"].get("version"):
                self.versions[name] = str(version)
                self.disconnect(device)
                self.connect(name)


def report(name: str, state: dict[str, object]) -> bytes:
    return packets.publish_acked(f"$aws/things/{name}/shadow/update", 0, json.dumps({"state": {"reported": state}}))


class WithPumps(Feature):
    pumps: Pumps

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.names = self.names[: size // DEVICES_A_CONNECTED_ONE]

    def stop(self) -> None:
        self.pumps.close()
        super().stop()

    def count_shadows(self) -> Counts:
        return reaches(lambda: self.listed("shadow ls"), len(self.names), 1)

    def succeeded(self, rollout: str) -> int:
        return int(self.get(f"rollouts/{rollout}")["counts"]["succeeded"])

    def run_job(self, job: str) -> Counts:
        self.ask("PUT", f"/jobs/{job}", {"targets": ["arn:aws:iot:local:0:thinggroup/device"], "document": '{"operation":"flush"}'})
        runs, right = self.pumps.carry_out()
        return reaches(lambda: self.succeeded(job), right) if runs == right else (runs, right)


class Orders(WithPumps):
    """All devices are at one leaf."""

    title = "orders"

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.start()
        self.site = sites.leaf(self.hub, f"site-{size}")
        self.names = [f"{self.site.name}-{name}" for name in self.names]
        self.site.start()
        self.include(self.site)
        self.add_devices(self.names)
        until("the site has all keys", lambda: self.listed("device ls", self.site) == len(self.names), 0.5)

    def jobs(self) -> dict[str, Step]:
        return {
            "a quarter of the devices connect at a site, and report": self.connect,
            "a command for each device": self.send_commands,
            "`shadow set --where`, until the hub has all reports": self.apply_setting,
            "a job for all devices, until the hub has all results": lambda: self.run_job("flush"),
            "a command for each device while the site is stopped, and its return": self.send_later,
        }

    def connect(self) -> Counts:
        self.pumps = Pumps(self.site, self.names, f"cmd/{self.site.name}")
        return self.count_shadows()

    def queue_commands(self) -> None:
        self.send([(f"cmd/{self.site.name}/{name}/valve", '{"open":true}') for name in self.names])

    def send_commands(self) -> Counts:
        self.queue_commands()
        return self.pumps.carry_out()

    def apply_setting(self) -> Counts:
        self.hub.outpost("shadow set --where \"reported.model = 'P3'\" desired.interval=60")
        applied, right = self.pumps.carry_out()
        return applied - reaches(lambda: self.listed("shadow deltas"), 0, 1)[0], right

    def send_later(self) -> Counts:
        self.pumps.close()
        self.site.stop()
        self.queue_commands()
        self.site.start()
        self.include(self.site)
        for batch in batched(self.names, CONNECTING_AT_ONCE):
            for device in [Device(self.site, name, b"") for name in batch]:
                self.pumps.selector.register(device.socket, selectors.EVENT_READ, device)
        return self.pumps.carry_out()


class Rollouts(WithPumps):
    """The devices download nothing. tests/bench/firmware measures that."""

    title = "rollouts"

    def __init__(self, size: int) -> None:
        super().__init__(size)
        key, image = FOLDER / f"signer-{size}", FOLDER / "pump.img"
        sites.run(program(), "firmware", "keygen", key)
        self.hub.configure("firmware", f'[firmware]\nkeys_file = "{key}.pub"\nurl = "https://localhost:{self.hub.http}"\n')
        self.start()
        self.add_devices(self.names)
        for version in "1.0", "2.0":
            image.write_bytes(os.urandom(1_000_000))
            self.hub.outpost(f"firmware add {image} --name pump-os --version {version} --for model=P3 --sign {key}.key")

    def jobs(self) -> dict[str, Step]:
        count = len(self.names)
        return {
            "a quarter of the devices connect, and report": self.connect,
            "`rollout start`, and three waves": lambda: self.update("start pump-os@2.0 --group device --waves 1,10,100 --soak 1s"),
            "= 20 times `rollout status`": self.repeats(lambda _: "pump-os" in self.hub.outpost("rollout status")),
            "= 20 reads of the rollout over HTTP": self.repeats(lambda _: self.succeeded("pump-os-2-0") == count),
            "= 20 pages of 20 devices": self.repeats(lambda _: len(self.get("rollouts/pump-os-2-0/devices?limit=20")["devices"]) == 20),
            "= 20 lists of a device's pending jobs": self.repeats(lambda name: b'"queuedJobs":[]' in self.ask("GET", f"/things/{name}/jobs")),
            "`rollout status --devices`": lambda: (self.listed("rollout status --devices succeeded"), count),
            "`rollout undo`": lambda: self.update("undo pump-os-2-0 --to pump-os@1.0"),
            "a job of AWS for all devices": lambda: self.run_job("flush"),
        }

    def connect(self) -> Counts:
        self.pumps = Pumps(self.hub, self.names, "dev")
        return self.count_shadows()

    def update(self, command: str) -> Counts:
        self.hub.outpost(f"rollout {command}")
        runs, right = self.pumps.carry_out()
        newest = self.get("rollouts")["rollouts"][0]["name"]
        return reaches(lambda: self.succeeded(newest), right) if runs == right else (runs, right)
