"""Emulated machines: their power, their root shell and their log."""

import socket
import subprocess
import time
from pathlib import Path

from clients import WAIT_S_MAX

# The port on this machine that leads to the gateway's port for MQTT with TLS.
MQTT_PORT = 28883
KERNEL_OPTIONS = (
    "panic=-1 "
    "systemd.journald.forward_to_console=1 systemd.show_status=0 systemd.log_color=0 "
    f"systemd.default_timeout_start_sec={WAIT_S_MAX}"
)
END_MARK = "exit code of the command: "


class Guest:
    """A machine with a system from tests/guest/image. The file `package` is its second disk, /dev/vdb."""

    def __init__(self, image: Path, disk: Path, package: Path, log: Path) -> None:
        self.image, self.disk, self.package = image, disk, package
        log.write_bytes(b"")
        self.log = log.open("a", buffering=1)
        self.began = time.monotonic()
        # QEMU keeps the places of newly written blocks in memory until the guest flushes the disk. So a kill loses
        # such blocks too, like the cache of a card, and not only the page cache of the guest.
        create = ["qemu-img", "create", "-q", "-f", "qcow2", "-o", "cluster_size=4096", "-F", "raw", "-b"]
        subprocess.run([*create, image / "disk", disk], check=True)

    def power_on(self, emulator: str, console: str, hardware: dict[str, list[str]]) -> None:
        """Returns when the guest has its address. `hardware` has options of QEMU, with a -netdev named lan."""
        near, far = socket.socketpair()
        options = hardware | {
            "-display": ["none"],
            "-serial": ["stdio"],
            "-kernel": [str(self.image / "kernel")],
            "-initrd": [str(self.image / "initrd")],
            "-append": [f"console={console} {KERNEL_OPTIONS}"],
            # Not NVMe: QEMU's controller ignores "force unit access", so a kill loses the last commit of ext4.
            "-drive": [
                f"if=virtio,format=qcow2,cache=writeback,file={self.disk}",
                f"if=virtio,format=raw,readonly=on,file={self.package}",
            ],
            "-chardev": [f"socket,id=shell,fd={far.fileno()}"],
            "-device": [
                "virtio-net-pci,netdev=lan,romfile=",
                "virtio-rng-pci",
                "virtio-serial-pci",
                "virtserialport,chardev=shell,name=shell",
            ],
        }
        command = [emulator, "-nodefaults", "-no-reboot"]
        command += [word for name, values in options.items() for value in values for word in (name, value)]
        self.note("power on")
        with far:
            self.qemu = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log, pass_fds=[far.fileno()]
            )
        near.settimeout(WAIT_S_MAX)
        self.shell, self.answers = near, near.makefile(errors="replace")
        self.run("until grep -q 10.0.2.15 /proc/net/fib_trie; do sleep 2; done; uname -srm")

    def cut_power(self) -> None:
        self.qemu.kill()
        self.qemu.wait()
        self.note("power cut")

    def run(self, command: str) -> str:
        """Runs a command as root, and returns its output. A failure ends the check."""
        self.note(f"# {command}")
        self.shell.sendall(f"({command}) </dev/null; echo {END_MARK}$?\n".encode())
        output = ""
        for line in self.answers:
            text, is_end, code = line.partition(END_MARK)
            output += text
            self.log.write(text)
            if is_end and int(code) == 0:
                return output
            if is_end:
                raise SystemExit(f"{output}`{command}` has failed in the guest; see {self.log.name}")
        raise SystemExit(f"the guest has stopped during `{command}`; see {self.log.name}")

    def note(self, text: str) -> None:
        line = f"== {time.monotonic() - self.began:4.0f} s  {text}"
        print(line)
        self.log.write(f"\n{line}\n")


class Machine(Guest):
    """The gateway: an arm64 machine with one core and 256 MB."""

    def boot(self, clock: str = "utc") -> None:
        """`clock` is the time of the clock chip at the start."""
        hardware = {
            "-machine": ["virt"],
            "-cpu": ["cortex-a53"],
            "-m": ["256M"],
            "-rtc": [f"base={clock}"],
            "-netdev": [f"user,id=lan,ipv6=off,hostfwd=tcp:127.0.0.1:{MQTT_PORT}-:8883"],
        }
        self.power_on("qemu-system-aarch64", "ttyAMA0", hardware)
