"""The steps of tests/bench/features for alarms: each device has a weak battery, and a webhook gets the events."""

import json
import random
import signal

from feature_setup import Feature, reaches
from steps import Counts, Step

# The node lists so many alarms at once.
ALARMS_LISTED_MAX = 200


class Alarms(Feature):
    title = "alarms"

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.start()
        checks = {"battery": "reported.battery >= 15", "leak": "reported.leak = false"}
        self.ask("PUT", "/api/v1/watches/pumps", {"topic": "dev/{name}/data", "checks": checks})
        self.page = min(size, ALARMS_LISTED_MAX)

    def jobs(self) -> dict[str, Step]:
        return {
            "a good reading of each device": self.introduce,
            "each device raises an alarm, and the webhook gets it": lambda: self.posted(self.names, battery=9),
            "= a leak among the open alarms": lambda: self.posted(self.names[:1], battery=9, leak=True),
            "= 20 lists of 200 alarms over HTTP": self.repeats(lambda _: len(self.get("alarms")["alarms"]) == self.page),
            "= `fleet alarms`": lambda: (self.listed("fleet alarms"), self.page),
            "= 20 times `fleet alarms NAME`": self.repeats(lambda name: self.listed(f"fleet alarms {name}") == 1),
            "= 20 acknowledgements over HTTP": self.repeats(lambda name: self.acknowledge({"names": [name]}) == 1),
            "`fleet ack --where`": self.acknowledge_all,
            "= 20 times `status`": self.repeats(lambda _: self.hub.problems()),
            "start after `kill -9`": self.restart,
            "each alarm ends, and the webhook gets it": lambda: self.posted(self.names, battery=100),
            "= 20 pages of ended alarms over HTTP": self.repeats(lambda _: len(self.get(f"alarms/ended?limit={self.page}")["alarms"]) == self.page),
            "= 20 times `fleet alarms --ended NAME`": self.repeats(lambda name: self.listed(f"fleet alarms --ended {name}") == 1),
            "`fleet alarms --ended`": lambda: (self.listed("fleet alarms --ended"), self.size),
        }

    def report(self, names: list[str], battery: int, leak: bool = False) -> None:
        fields = {"battery": battery, "leak": leak}
        self.send([(f"dev/{name}/data", json.dumps(fields | {"rssi": -random.randrange(40, 90)})) for name in names])

    def introduce(self) -> Counts:
        self.report(self.names, battery=80)
        return reaches(lambda: self.listed("fleet --all"), self.size, 1)

    def posted(self, names: list[str], battery: int, leak: bool = False) -> Counts:
        self.alarms.clear()
        self.report(names, battery, leak)
        return reaches(lambda: len({event["device"] for event in self.alarms} & set(names)), len(names))

    def acknowledge(self, selection: dict[str, object]) -> int:
        return int(json.loads(self.ask("POST", "/api/v1/things/acknowledge", selection))["changed"])

    def acknowledge_all(self) -> Counts:
        self.hub.outpost("fleet ack --where 'reported.battery < 15'")
        return sum(bool(alarm["acknowledged_by"]) for alarm in self.get("alarms")["alarms"]), self.page

    def restart(self) -> Counts:
        self.hub.process.stop(signal.SIGKILL)
        self.start()
        return self.listed("fleet \"health = 'degraded'\" --all"), self.size
