"""Runs Paho workers behind haproxy through two rollouts of the workers and one of the members, and prints a table.

Each of four share groups has three workers and a publisher. All of them connect through haproxy, which asks /readyz of three members.
A job counts as done when a worker has finished it. A group passes when each job that got a PUBACK is done. The groups with clean
sessions are declared.
"""

import collections
import contextlib
import itertools
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

import paho.mqtt.client as paho
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

MEMBERS = WORKERS = 3
JOB_EVERY_S, WORK_S = 0.02, 0.03
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_port(kind=socket.SOCK_STREAM):
    with socket.socket(type=kind) as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def until(condition, seconds=60):
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.05)
    return True


def connected(client_id, level, is_persistent, port, **callbacks):
    is_5 = level == paho.MQTTv5
    client = paho.Client(paho.CallbackAPIVersion.VERSION2, client_id, None if is_5 else not is_persistent, protocol=level, manual_ack=True)
    client.reconnect_delay_set(0.2, 1)
    for name, callback in callbacks.items():
        setattr(client, name, callback)
    session = {}
    if is_5:
        session = {"clean_start": not is_persistent, "properties": Properties(PacketTypes.CONNECT)}
        session["properties"].SessionExpiryInterval = 86_400 if is_persistent else 0
    client.connect_async("127.0.0.1", port, 10, **session)
    client.loop_start()
    return client


class Worker:
    def __init__(self, group, name):
        self.group, self.is_subscribed, self.is_alive = group, False, True
        callbacks = {"on_connect": self.subscribe, "on_subscribe": self.subscribed, "on_message": self.work}
        self.client = connected(name, group.level, group.is_persistent, group.port, **callbacks)
        assert until(lambda: self.is_subscribed), f"{name} cannot subscribe"

    def subscribe(self, client, *_):
        client.subscribe(self.group.filter, 1)

    def subscribed(self, *_):
        self.is_subscribed = True

    def work(self, client, _data, message):
        if self.is_alive:
            time.sleep(WORK_S)
            self.group.done.append(int(message.payload))
            client.ack(message.mid, 1)

    def kill(self):
        """Like a killed process, the worker sends no DISCONNECT, and does not finish the jobs that it holds."""
        self.is_alive = False
        self.client.loop_stop()
        if connection := self.client.socket():
            connection.close()


class Group:
    def __init__(self, level, is_persistent, port):
        self.level, self.is_persistent, self.port = level, is_persistent, port
        self.name = f"{'persistent' if is_persistent else 'clean'}-{level}"
        self.filter = f"$share/{self.name}/jobs/{self.name}"
        self.workers, self.names = [], (f"{self.name}-{number}" for number in itertools.count())
        self.done, self.acknowledged, self.sent, self.goes_on = [], set(), 0, True

    def add_worker(self):
        self.workers.append(Worker(self, next(self.names)))

    def publish(self):
        def on_publish(_client, _data, packet_id, reason, _properties):
            if not reason.is_failure:
                self.acknowledged.add(packet_id)

        client = connected(f"{self.name}-publisher", self.level, True, self.port, on_publish=on_publish)
        while self.goes_on:
            self.sent += 1
            assert client.publish(f"jobs/{self.name}", self.sent, 1).mid == self.sent
            time.sleep(JOB_EVERY_S)

    def missing(self):
        return len(set(self.acknowledged) - set(self.done))


class Member:
    def __init__(self, program, folder, number):
        self.program, self.folder, self.name = program, folder, f"member-{number}"
        self.mqtt, self.http, self.link = free_port(), free_port(), f"127.0.0.1:{free_port(socket.SOCK_DGRAM)}"
        self.run("ca", "issue", self.name, "--dir", "ca", "--out", f"{self.name}-keys")

    def run(self, *words):
        subprocess.run([self.program, *words], cwd=self.folder, check=True, capture_output=True)

    def configure(self, members, groups):
        declared = "".join(f'[[share_group]]\nfilter = "{group.filter}"\n' for group in groups if not group.is_persistent)
        (self.folder / f"{self.name}.toml").write_text(
            f'[node]\nname = "{self.name}"\ndata_dir = "{self.name}"\n'
            f'[listen.mqtt]\nbind = "127.0.0.1:{self.mqtt}"\n[listen.http]\nbind = "127.0.0.1:{self.http}"\n'
            f'[cluster]\nname = "cloud"\nbind = "{self.link}"\nseeds = {[member.link for member in members]}\n'
            f'ca = "ca/ca.pem"\ncert = "{self.name}-keys/node.pem"\nkey = "{self.name}-keys/node.key"\n{declared}'
        )

    def start(self):
        with (self.folder / f"{self.name}.log").open("a") as log:
            self.process = subprocess.Popen([self.program, "node", "-c", f"{self.name}.toml"], cwd=self.folder, stdout=log, stderr=log)

    def is_ready(self):
        with contextlib.suppress(OSError), HTTP.open(f"http://127.0.0.1:{self.http}/readyz", timeout=5):
            return True
        return False

    def restart(self):
        self.run("drain", "--yes", "-c", f"{self.name}.toml")
        self.process.terminate()
        self.process.wait()
        self.start()
        assert until(self.is_ready), f"{self.name} is not ready"


def start_haproxy(folder, port, members):
    servers = "".join(f" server {it.name} 127.0.0.1:{it.mqtt} check port {it.http} inter 500 rise 1 fall 1\n" for it in members)
    (folder / "haproxy.cfg").write_text(
        "global\n maxconn 500\ndefaults\n mode tcp\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n"
        f"listen mqtt\n bind 127.0.0.1:{port}\n balance roundrobin\n option httpchk GET /readyz\n{servers}"
    )
    return subprocess.Popen(["haproxy", "-db", "-q", "-f", folder / "haproxy.cfg"])


def replace_in_turn(groups, _members):
    for _ in range(WORKERS):
        for group in groups:
            group.add_worker()
            group.workers.pop(0).kill()
        time.sleep(1)


def replace_together(groups, _members):
    for group in groups:
        while group.workers:
            group.workers.pop().kill()
    time.sleep(6)
    for group, _ in itertools.product(groups, range(WORKERS)):
        group.add_worker()


def restart_members(_groups, members):
    for member in members:
        member.restart()
        time.sleep(1)


ROLLOUTS = {"workers in turn": replace_in_turn, "workers together": replace_together, "members in turn": restart_members}


def run_rollouts(groups, members):
    """Returns the last job of each group after each rollout."""
    for group, _ in itertools.product(groups, range(WORKERS)):
        group.add_worker()
    for group in groups:
        threading.Thread(target=group.publish, daemon=True).start()
    last_jobs = {}
    for name, rollout in ROLLOUTS.items():
        time.sleep(2)
        rollout(groups, members)
        time.sleep(2)
        if rollout is restart_members:
            for group in groups:
                group.goes_on = False
            time.sleep(1)
        last_jobs[name] = [group.sent for group in groups]
    until(lambda: all(len(group.acknowledged) == group.sent and not group.missing() for group in groups), 40)
    return last_jobs


def report(groups, last_jobs):
    print("| sessions | MQTT | rollout | sent | acknowledged | missing | done twice |\n|---|---|---|---|---|---|---|")
    for index, group in enumerate(groups):
        first, times_done = 1, collections.Counter(group.done)
        for name, last in last_jobs.items():
            jobs, first = range(first, last[index] + 1), last[index] + 1
            counts = [times_done[job] for job in jobs if job in group.acknowledged]
            kind = f"{'persistent' if group.is_persistent else 'clean'} | {'5' if group.level == paho.MQTTv5 else '3.1.1'}"
            print(f"| {kind} | {name} | {len(jobs)} | {len(counts)} | {counts.count(0)} | {sum(count > 1 for count in counts)} |")
    return all(len(group.acknowledged) == group.sent and not group.missing() for group in groups)


def main(program):
    with contextlib.ExitStack() as stack:
        folder, port = Path(stack.enter_context(tempfile.TemporaryDirectory())), free_port()
        subprocess.run([program, "ca", "init", "--cluster", "cloud", "--dir", "ca"], cwd=folder, check=True, capture_output=True)
        members = [Member(program, folder, number) for number in range(MEMBERS)]
        groups = [Group(level, is_persistent, port) for is_persistent in (True, False) for level in (paho.MQTTv311, paho.MQTTv5)]
        for member in members:
            member.configure(members, groups)
            member.start()
            stack.callback(lambda member=member: (member.process.kill(), member.process.wait()))
        assert until(lambda: all(member.is_ready() for member in members)), "the members are not ready"
        stack.callback(start_haproxy(folder, port, members).kill)
        return report(groups, run_rollouts(groups, members))


sys.exit(not main(Path(sys.argv[1]).resolve()))
