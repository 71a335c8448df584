"""The network and the servers of bench/leaves. The hub is in the namespace of the calling process, and each leaf in its own."""

import http.client
import json
import os
import re
import shlex
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from leaves_clients import create_stream
from maintenance_cluster import CLOUD, HTTP_PORT, LINK_PORT, entered, inside, run

HUB = CLOUD
HUB_ADDRESS = "10.255.0.1"
START_S = 120

Json = dict[str, "Json"] | list["Json"] | str | int | float | bool | None


def site_name(number: int) -> str:
    return f"site-{number:04}"


def until(condition: Callable[[], object], seconds: float) -> bool:
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(0.2)
    return True


def require(what: str, condition: Callable[[], object]) -> None:
    if not until(condition, START_S):
        raise RuntimeError(f"after {START_S} s without faults, this is still not so: {what}")


def build_network(sites: list[str]) -> None:
    """Each site has a wire to the hub, and reaches no other site."""
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    _ip(HUB, "link set lo up", f"address add {HUB_ADDRESS}/32 dev lo")
    for number, site in enumerate(sites):
        net = f"10.{number // 250}.{number % 250}"
        run("ip", "netns", "add", site)
        pair = f"link add {site} type veth peer name uplink netns {site}"
        _ip(HUB, pair, f"address add {net}.1/24 dev {site}", f"link set {site} up")
        wire = ("link set uplink up", f"address add {net}.2/24 dev uplink", f"route add default via {net}.1")
        _ip(site, "link set lo up", *wire)
    chains = [f"add chain ip cuts {way} {{ type filter hook {way} priority 0; }}" for way in ("input", "output")]
    run("nft", "-f", "-", stdin="\n".join(["add table ip cuts", *chains, ""]))


def set_cuts(sites: Iterable[str]) -> None:
    """Drops all packets of these sites, and of no other."""
    lines = ["flush chain ip cuts input", "flush chain ip cuts output"]
    for site in sites:
        lines += [f'add rule ip cuts input iifname "{site}" drop', f'add rule ip cuts output oifname "{site}" drop']
    run("nft", "-f", "-", stdin="\n".join([*lines, ""]))


def wire_bytes() -> dict[str, int]:
    """The bytes of each site's wire, both directions together."""
    rows = [line.replace(":", " ").split() for line in Path("/proc/self/net/dev").read_text().splitlines()[2:]]
    return {row[0]: int(row[1]) + int(row[9]) for row in rows}


def _ip(space: str, *lines: str) -> None:
    run(*inside(space), "ip", "-batch", "-", stdin="\n".join(lines) + "\n")


class Server:
    def __init__(self, name: str, folder: Path) -> None:
        self.name, self.folder, self.crashes = name, folder / name, 0
        self.command: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None
        self.folder.mkdir(parents=True, exist_ok=True)

    def start(self) -> None:
        if not self.process:
            with (self.folder / "log").open("a") as log:
                command, environment = [*inside(self.name), *self.command], {**os.environ, "NO_COLOR": "1"}
                self.process = subprocess.Popen(command, stdout=log, stderr=log, env=environment)

    def kill(self) -> None:
        if self.process:
            self.crashes += self.process.poll() is not None
            self.process.kill()
            self.process.wait()
            self.process = None

    def failures(self) -> int:
        has_ended = self.process is not None and self.process.poll() is not None
        return self.crashes + has_ended + (self.folder / "log").read_text().count("panicked at")

    def memory_kb(self) -> int:
        """The resident memory without the pages of the program, which all nodes share."""
        status = Path(f"/proc/{self.process.pid}/status").read_text() if self.process else ""
        return sum(int(kb) for kb in re.findall(r"RssAnon:\s*(\d+)", status))


class Node(Server):
    def __init__(self, name: str, folder: Path, program: Path, more: str = "") -> None:
        super().__init__(name, folder)
        self.command = [str(program), "node", "-c", str(self.folder / "outpost.toml")]
        listeners = f'listen.mqtt.bind = "127.0.0.1:1883"\nlisten.http.bind = "127.0.0.1:{HTTP_PORT}"\n'
        (self.folder / "outpost.toml").write_text(f'node.name = "{name}"\nnode.data_dir = "data"\n{listeners}{more}')

    def ask(self, method: str, path: str, body: Json = None) -> dict[str, Json] | None:
        """The answer, if its status is 200."""
        api = http.client.HTTPConnection("127.0.0.1", HTTP_PORT, timeout=5)
        try:
            with entered(self.name):
                api.connect()
            api.request(method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json"})
            answer = api.getresponse()
            return dict(json.load(answer)) if answer.status == http.HTTPStatus.OK else None
        except (OSError, http.client.HTTPException):
            return None
        finally:
            api.close()

    def figure(self, group: str, name: str) -> Json:
        figures = (self.ask("GET", "/api/v1/stats") or {}).get(group)
        return figures.get(name) if isinstance(figures, dict) else None

    def sites_on_disk(self) -> set[str]:
        """The names of sites in the files of this node's data."""
        files = [path for path in (self.folder / "data").rglob("*") if path.is_file()]
        return {name.decode() for path in files for name in re.findall(rb"site-\d{4}", path.read_bytes())}


def start_outpost(program: Path, folder: Path, shares: dict[str, list[str]]) -> dict[str, Node]:
    """Starts a hub. Each leaf joins with the line that the hub prints for its flags of `outpost leaf add`."""
    run(program, "ca", "init", "--cluster", "fleet", "--dir", folder / "ca")
    run(program, "ca", "issue", HUB, "--dir", folder / "ca", "--out", folder / HUB)
    cluster = f'[cluster]\nname = "fleet"\nbind = "{HUB_ADDRESS}:{LINK_PORT}"\nca_key = "../ca/ca.key"\n'
    hub = Node(HUB, folder, program, cluster + 'ca = "ca.pem"\ncert = "node.pem"\nkey = "node.key"\n')
    hub.start()
    require("the hub runs", lambda: hub.ask("GET", "/api/v1/cluster"))
    nodes = {HUB: hub}
    for site, share in shares.items():
        add = [str(program), "leaf", "add", site, *share, "-c", str(hub.folder / "outpost.toml")]
        added = subprocess.run(add, capture_output=True, text=True, check=False)
        if added.returncode:
            raise RuntimeError(f"the hub has refused {site}: {added.stderr}")
        nodes[site] = Node(site, folder, program)
        line = shlex.split(added.stdout)[1:]
        run(*inside(site), program, *line, "--dir", nodes[site].folder, "--no-start")
        nodes[site].start()
    require("all leaves are linked", lambda: hub.figure("cluster", "leaves_linked") == len(shares))
    return nodes


def start_nats(program: str, folder: Path, sites: list[str]) -> dict[str, Server]:
    """Starts a hub and two leaf nodes, each with a JetStream domain of its own.

    A plain leaf connection keeps nothing for an absent site. So each site publishes into a stream, the hub copies that stream,
    and the other site copies the hub's copy.
    """
    servers = {name: Server(name, folder) for name in [HUB, *sites]}
    for name, server in servers.items():
        link = f'remotes: [{{url: "nats://{HUB_ADDRESS}:7422"}}]' if name in sites else "port: 7422"
        jetstream = f'jetstream {{store_dir: "{server.folder}/data", domain: "{name}"}}'
        text = f'server_name: "{name}"\nlisten: "127.0.0.1:4222"\n{jetstream}\nleafnodes {{{link}}}\n'
        (server.folder / "nats.conf").write_text(text)
        server.command = [program, "-c", str(server.folder / "nats.conf")]
        server.start()

    def create(space: str, name: str, **config: object) -> None:
        require(f"{space} has the stream {name}", lambda: create_stream(space, {"name": name, **config}))

    def source(name: str, domain: str) -> list[object]:
        return [{"name": name, "external": {"api": f"$JS.{domain}.API"}}]

    for site, other in zip(sites, reversed(sites), strict=True):
        create(site, f"OUT-{site}", subjects=[f"{site}.>"], duplicate_window=3_600 * 10**9)
        create(HUB, f"KEPT-{site}", sources=source(f"OUT-{site}", site))
        create(other, "IN", sources=source(f"KEPT-{site}", HUB))
    return servers
