"""Runs the guide's lines for Docker in an emulated server, and then the lines that they print for a device.

docker.py FOLDER
"""

import re
import sys
import tempfile
from pathlib import Path

import server
from clients import wait_for
from control_plane import attempt, run, run_stories
from machine import Guest


def check(guest: Guest, work: Path) -> int:
    printed: list[str] = []

    def the_lines_of_the_guide_start_a_node() -> None:
        guest.run("""echo '{"exec-opts": ["native.cgroupdriver=cgroupfs"]}' >/etc/docker/daemon.json""")
        guest.run("systemctl start docker && docker --version")
        for line in server.guide_commands("docker load").replace("\\\n", "").splitlines():
            # A person needs longer to type the next line than a node needs to start, except in an emulator.
            if line.startswith("docker exec"):
                guest.run("timeout 300 sh -c 'until docker logs outpost 2>&1 | grep \"node is up\"; do sleep 2; done'")
            printed.append(guest.run(f"cd {server.FILES} && {line}"))

    def a_device_publishes_through_the_published_port() -> None:
        (work / "hosts").write_text(f"{server.GUEST_ADDRESS} gw.plant.example\n")
        run(f"mount --bind {work}/hosts /etc/hosts")
        run(f"cd {work}\n{device_lines()}")

    def a_new_container_has_the_data_of_the_old_one() -> None:
        guest.run("docker stop outpost && docker rm outpost")
        assert attempt(f"cd {work}\n{device_lines()}").returncode != 0, "a node still answers"
        lines = server.guide_commands("docker load").replace("\\\n", "").splitlines()
        guest.run(next(line for line in lines if line.startswith("docker run -d")))
        wait_for("the device's login", lambda: attempt(f"cd {work}\n{device_lines()}").returncode == 0, 2)

    def device_lines() -> str:
        return str(re.findall(r"^cat > .*^mosquitto_pub [^\n]*", printed[-1], re.DOTALL | re.MULTILINE)[0])

    stories = [
        the_lines_of_the_guide_start_a_node,
        a_device_publishes_through_the_published_port,
        a_new_container_has_the_data_of_the_old_one,
    ]
    return run_stories(stories, goes_on=False)


def main() -> int:
    folder = Path(sys.argv[1])
    with tempfile.TemporaryDirectory(dir=folder, ignore_cleanup_errors=True) as name:
        files = Path(name) / "files"
        files.mkdir()
        return check(server.boot(folder, files, "docker.log"), Path(name))


if __name__ == "__main__":
    sys.exit(main())
