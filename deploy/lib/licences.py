"""Prints the licences of Outpost and of the crates in its program. The argument is a Rust target."""
import collections
import json
import pathlib
import re
import subprocess
import sys

LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)


def main(target):
    sys.stdout.reconfigure(encoding="utf-8")
    users = collections.defaultdict(list)
    for name in ("LICENSE-MIT", "LICENSE-APACHE"):
        users[read(pathlib.Path(name))].append("Outpost")
    print("Outpost is licensed under MIT or Apache-2.0, at your choice, as is Rust's standard library.")
    print("The program contains these crates. Each address has the source code.\n")
    for crate in crates(target):
        name, version = crate["name"], crate["version"]
        print(f"{name} {version}: {crate['license']}, https://crates.io/crates/{name}/{version}")
        texts = licence_texts(pathlib.Path(crate["manifest_path"]).parent)
        if not texts:
            print(f"    without a licence file; by {', '.join(crate['authors']) or crate['repository']}")
        for text in texts:
            users[text].append(f"{name} {version}")
    for text, names in users.items():
        print(f"\n{'=' * 79}\n{', '.join(names)}\n\n{text}")


def crates(target):
    tree = cargo("tree", "-p", "outpost-cli", "--target", target, "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    known = json.loads(cargo("metadata", "--format-version", "1", "--filter-platform", target))["packages"]
    return [crate for crate in known if crate["source"] and (crate["name"], "v" + crate["version"]) in linked]


def licence_texts(folder):
    """Subfolders count, because they hold the C libraries."""
    files = (path for path in folder.rglob("*") if LICENCE_FILE.match(path.name) and path.is_file())
    return sorted({read(path) for path in files if path.suffix != ".rs"})


def read(path):
    return path.read_text(encoding="utf-8", errors="replace").strip()


def cargo(*arguments):
    return subprocess.check_output(["cargo", *arguments, "--locked", "--quiet"], encoding="utf-8")


main(*sys.argv[1:])
