"""The steps of tests/bench/features that need two members: entities, shared rules and the second copy."""

import json
import random
import shutil
import signal
import sys
import time
from pathlib import Path
from typing import Any

import greenhouse
import packets
import sites
from feature_setup import Feature, messages, reaches, received
from processes import until
from steps import CONNECTING_AT_ONCE, REPEATS, Counts, Device, Step, batched, wait_for

READINGS = 5
DEVICES_A_BAD_READING = 20
DEVICES_A_RULE = 200
CONNECTS_MAX = 10


class Pair(Feature):
    def __init__(self, size: int, binary: Path | None = None) -> None:
        super().__init__(size, binary)
        self.start()
        self.other = sites.further_hub(self.hub, f"{self.hub.name}-b")
        self.include(self.other)
        self.wait_for_copy()

    def wait_for_copy(self) -> Counts:
        def whole_copies() -> int:
            copy = self.get("stats")["copy"]
            return sum(map(bool, copy["current"]["by_holder"].values())) if copy["waiting_bytes"] == 0 else 0

        return reaches(whole_copies, 1)

    def restart_other(self) -> None:
        self.other.start()
        self.include(self.other)


class Entities(Pair):
    """Both members run the example `greenhouse`, which has a meter for each device and one scheduler."""

    title = "entities"

    def __init__(self, size: int) -> None:
        super().__init__(size, greenhouse.program("cloud"))
        self.readings = 0
        self.wait_for_keepers()

    def jobs(self) -> dict[str, Step]:
        return {
            "the first message of each key": lambda: self.send_readings(1),
            "five messages of each key": lambda: self.send_readings(READINGS),
            "= 20 messages over HTTP": self.publish_over_http,
            "= 20 reads of a key over HTTP": self.repeats(lambda name: self.state(name)["readings"] == self.readings),
            "= 20 times `entity show`": self.repeats(lambda name: "litres" in self.hub.outpost(f"entity show meter {name}")),
            "= 20 times `entity ls`": self.repeats(lambda _: "meter" in self.hub.outpost("entity ls")),
            "= three reminders of the scheduler": self.remind,
            "a bad message of each 20th key": self.send_bad_readings,
            "= `entity parked`": lambda: (min(self.listed("entity parked meter"), 1), 1),
            "`entity retry`, `entity drop`": self.retry_and_drop,
            "a message of each key while a keeper is away, and its return": self.catch_up,
            "start after `kill -9`, and a message of each key": self.restart,
        }

    def figures(self) -> dict[str, Any]:
        return next((it["figures"] or {} for it in self.get("entities")["kinds"] if it["name"] == "meter"), {})

    def state(self, name: str) -> dict[str, int]:
        return self.get(f"entities/meter/key?key={name}")["state"] or {"readings": 0}

    def wait_for_keepers(self) -> None:
        until("both members keep the meters", lambda: len(self.figures().get("keepers", [])) == 2, 0.2)

    def send_readings(self, count: int) -> Counts:
        self.send([(f"house/{name}/litres", str(random.randrange(100))) for _ in range(count) for name in self.names])
        self.readings += count
        return self.count_right_meters()

    def count_right_meters(self) -> Counts:
        """The feed is empty when each keeper has stored the effects."""
        reaches(lambda: sum(it["queued"] for it in self.get("entities")["kinds"]), 0)
        return sum(self.state(name)["readings"] == self.readings for name in self.names[-REPEATS:]), REPEATS

    def publish_over_http(self) -> Counts:
        for litres in range(REPEATS):
            self.ask("POST", "/topics/house/garden/litres?qos=1", litres)
        return reaches(lambda: self.state("garden")["readings"], REPEATS)

    def remind(self) -> Counts:
        orders = self.reader("cmd/site-7/irrigate")
        self.send([("schedule/seconds", "1")])
        counts = received(orders, 3)
        self.send([("schedule/seconds", "0")])
        return counts

    def send_bad_readings(self) -> Counts:
        names = self.names[::DEVICES_A_BAD_READING]
        self.send([(f"house/{name}/litres", '{"error":"no flow sensor"}') for name in names])
        return reaches(lambda: self.figures()["set_aside"], len(names))

    def retry_and_drop(self) -> Counts:
        self.hub.outpost("entity retry meter")
        got, right = reaches(lambda: self.figures()["set_aside"], len(self.names[::DEVICES_A_BAD_READING]))
        self.hub.outpost("entity drop meter --yes")
        return got - reaches(lambda: self.figures()["set_aside"], 0)[0], right

    def catch_up(self) -> Counts:
        self.other.process.stop(signal.SIGINT)
        self.send([(f"house/{name}/litres", "7") for name in self.names])
        self.readings += 1
        self.restart_other()
        return self.count_right_meters()

    def restart(self) -> Counts:
        self.hub.process.stop(signal.SIGKILL)
        self.start()
        return self.send_readings(1)


class SharedRules(Pair):
    title = "rules"

    def jobs(self) -> dict[str, Step]:
        return {
            "a series for each device, and five readings": self.follow_series,
            "a window for each device, and five readings": self.fill_windows,
            "= 20 times `rule show`": self.repeats(lambda _: "TUMBLINGWINDOW" in self.hub.outpost("rule show mean")),
            "= 20 lists of the rules over HTTP": self.repeats(lambda _: len(self.get("rules")["rules"]) == 2),
            "a member stops and returns, and each series goes on": self.move,
            "`rule set` closes all windows": self.close_windows,
            "`rule rm` of all series": self.remove_series,
            "add a shared rule for each 200 devices": self.add_rules,
            "each of these rules counts 100 messages": self.feed_rules,
        }

    def add_rule(self, name: str, sql: str) -> None:
        rule = {"sql": sql, "dialect": "aws", "actions": [{"publish": {"topic": f"results/{name}"}}]}
        self.ask("PUT", f"/api/v1/rules/{name}", rule)

    def wait_for_runners(self, count: int) -> Counts:
        return reaches(lambda: sum(bool(rule["runner"]) for rule in self.get("rules")["rules"]), count)

    def send_readings(self, level: str, temperatures: list[float]) -> None:
        self.send([(f"dev/{name}/{level}", json.dumps({"temp": it, "rssi": -70})) for it in temperatures for name in self.names])

    def follow_series(self) -> Counts:
        self.add_rule("hot", "SELECT temp FROM 'dev/+/motor' WHERE temp > 35 AND changed(temp > 35)")
        self.wait_for_runners(1)
        results = self.reader("results/hot")
        self.send_readings("motor", [30.5, 33.1, 36.2, 38.4, 34.9])
        reaches(lambda: self.get("rules/hot")["queued"], 0)
        return received(results, self.size)

    def fill_windows(self) -> Counts:
        self.add_rule("mean", mean_of(30))
        self.wait_for_runners(2)
        self.send_readings("room", [20.5, 20.7, 21.0, 21.2, 21.1])
        return reaches(lambda: self.get("rules/mean")["queued"], 0)

    def move(self) -> Counts:
        self.other.stop()
        self.restart_other()
        results = self.reader("results/hot")
        self.send_readings("motor", [37.0])
        return received(results, self.size)

    def close_windows(self) -> Counts:
        results = self.reader("results/mean")
        self.hub.outpost(f'rule set mean --sql "{mean_of(7)}"')
        return received(results, READINGS * self.size, lambda result: json.loads(result)["n"])

    def remove_series(self) -> Counts:
        self.hub.outpost("rule rm hot")
        return len(self.get("rules")["rules"]), 1

    def add_rules(self) -> Counts:
        for hall in range(self.size // DEVICES_A_RULE):
            self.add_rule(f"hall-{hall}", f"SELECT count(*) AS n FROM 'hall/{hall}/+' GROUP BY TUMBLINGWINDOW(ss, 2)")
        return self.wait_for_runners(1 + self.size // DEVICES_A_RULE)

    def feed_rules(self) -> Counts:
        results, halls = self.reader("results/+"), range(self.size // DEVICES_A_RULE)
        self.send([(f"hall/{hall}/{name}", '{"parts":1}') for name in self.names[:100] for hall in halls])
        return received(results, 100 * len(halls), lambda result: json.loads(result)["n"])


def mean_of(days: int) -> str:
    """The window is so long that only an edit closes it."""
    return f"SELECT avg(temp) AS temp, count(*) AS n FROM 'dev/+/room' GROUP BY topic(2), TUMBLINGWINDOW(dd, {days})"


class SecondCopy(Pair):
    """The hub has the sessions, and the other member holds its copy."""

    title = "copy"

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.hub.configure("seeds", f'cluster.seeds = ["{self.other.address}"]\n')
        self.add_devices(self.names)
        self.commands = 0

    def jobs(self) -> dict[str, Step]:
        return {
            "each device subscribes and leaves": self.subscribe,
            "three commands for each device": lambda: self.queue_commands(3),
            "= 20 commands, each until the holder has it": self.repeats(self.queue_note),
            "a command for each device while the holder is away, and its return": self.catch_up,
            "start after `kill -9`, and a whole new copy": lambda: self.restart(has_disk=True),
            "start with an empty disk": lambda: self.restart(has_disk=False),
            "each device gets its commands at the other member": self.return_elsewhere,
        }

    def count_sessions(self) -> Counts:
        self.wait_for_copy()
        return self.listed("client ls --away --limit 1000000"), self.size

    def subscribe(self) -> Counts:
        for batch in batched(self.names, CONNECTING_AT_ONCE):
            for device in [Device(self.hub, name, packets.subscribe(f"dev/{name}/cmd/#", 1)) for name in batch]:
                wait_for(device, packets.SUBACK, 1)
                device.leave()
        return self.count_sessions()

    def send_commands(self, count: int) -> None:
        command = json.dumps({"schedule": [{"at": f"{hour:02}:00", "litres": 40} for hour in range(0, 24, 4)]})
        self.send([(f"dev/{name}/cmd/schedule/{self.commands + day}", command) for day in range(count) for name in self.names])
        self.commands += count

    def queue_commands(self, count: int) -> Counts:
        self.send_commands(count)
        return self.wait_for_copy()

    def queue_note(self, name: str) -> bool:
        self.ask("POST", f"/topics/dev/{name}/cmd/note?qos=1", {"text": "service is due"})
        return self.wait_for_copy() == (1, 1)

    def catch_up(self) -> Counts:
        self.other.stop()
        self.send_commands(1)
        self.restart_other()
        return self.wait_for_copy()

    def restart(self, has_disk: bool) -> Counts:
        self.hub.process.stop(signal.SIGKILL)
        if not has_disk:
            shutil.rmtree(self.hub.folder / "data")
        self.start()
        return self.count_sessions()

    def return_elsewhere(self) -> Counts:
        got = 0
        for batch in batched(self.names, CONNECTING_AT_ONCE):
            for device in [Device(self.other, name, b"") for name in batch]:
                got += (count := self.take_commands(device))
                if count < self.commands:
                    return got, self.commands * self.size
        return got, self.commands * self.size

    def take_commands(self, device: Device) -> int:
        """A device whose connection is closed tries again, and the script says so."""
        topics: set[str] = set()
        for _ in range(CONNECTS_MAX):
            try:
                for topic, _ in messages(device):
                    topics |= {topic} if "/schedule/" in topic else set()
                    if len(topics) == self.commands:
                        break
                device.leave()
                break
            except ConnectionError:
                print(f"{self.other.name} has closed the connection of {device.name}", file=sys.stderr)
                device.socket.close()
                time.sleep(1)
                device = Device(self.other, device.name, b"")
        return len(topics)
