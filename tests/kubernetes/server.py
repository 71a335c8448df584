"""The emulated server on which containers run, and the commands of the guide."""

import re
from pathlib import Path

from control_plane import ADDRESS, REPOSITORY, run
from machine import Guest

GUEST_ADDRESS = "10.0.2.15"
# The guest has the files of its second disk here.
FILES = "/mnt"


def boot(folder: Path, files: Path, log: str) -> Guest:
    """Starts an amd64 machine with the images and `files`. It shares a network with this process."""
    disk = files.with_name("files.disk")
    run(f"cp {folder}/images/*.tar {files}; mke2fs -q -t ext4 -d {files} {disk} 2G")
    run(f"ip tuntap add guest mode tap; ip address add {ADDRESS}/24 dev guest; ip link set guest up")
    guest = Guest(folder / "containers", files.with_name("system.disk"), disk, folder / log)
    hardware = {
        "-machine": ["q35"],
        "-accel": ["tcg"],
        "-cpu": ["Westmere"],
        "-smp": ["2"],
        "-m": ["6G"],
        "-netdev": ["tap,id=lan,ifname=guest,script=no,downscript=no"],
    }
    guest.power_on("qemu-system-x86_64", "ttyS0", hardware)
    guest.run(f"mkdir -p {FILES} && mount -o ro /dev/vdb {FILES}")
    return guest


def guide_commands(text: str) -> str:
    """The one block of commands in the guide that has this text."""
    guide = (REPOSITORY / "docs/guides/containers.md").read_text()
    (block,) = [block for block in re.findall(r"```sh\n(.*?)```", guide, re.DOTALL) if text in block]
    return str(block)
