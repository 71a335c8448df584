#!/usr/bin/env python3
"""Prints synthetic vibration windows as JSON lines. No real machine was measured.

Each machine has its own levels, and begins with 100 healthy windows. Then come 250 healthy windows and 50 of each
fault, in random order. The field "truth" names the case.

Usage: synthetic.py SEED [MACHINES]
"""
import json
import math
import random
import sys

RATE_HZ, SAMPLES, SHAFT_HZ = 2560, 256, 50
FAULTS = ["imbalance", "misalignment", "bearing"]


def window(dice, levels, truth):
    """Thousandths of g. Speed and load vary, and a fault is anywhere between faint and strong."""
    speed, load, severity = SHAFT_HZ * dice.uniform(0.98, 1.02), dice.uniform(0.9, 1.1), dice.uniform(0.2, 1)
    first, second, noise = (level * load for level in levels)
    first *= 1 + 0.8 * severity * (truth == "imbalance")
    second *= 1 + 1.5 * severity * (truth == "misalignment")
    knock = 10 * noise * severity * (truth == "bearing")
    start, phase = dice.random(), dice.uniform(0, math.tau)
    for number in range(SAMPLES):
        time = start + number / RATE_HZ
        angle = math.tau * speed * time
        # A damaged outer race is hit 3.58 times a turn, and the housing rings at 900 Hz.
        since_hit = time % (1 / (3.58 * speed))
        ringing = knock * math.exp(-900 * since_hit) * math.sin(math.tau * 900 * since_hit)
        yield round(first * math.sin(angle) + second * math.sin(2 * angle + phase) + ringing + dice.gauss(0, noise))


def windows(seed, machines=4):
    dice = random.Random(seed)
    for number in range(machines):
        levels = dice.uniform(80, 200), dice.uniform(20, 60), dice.uniform(15, 40)
        cases = sorted(["healthy"] * 250 + FAULTS * 50, key=lambda _: dice.random())
        for truth in ["baseline"] * 100 + cases:
            samples = list(window(dice, levels, truth))
            yield {"machine": f"pump-{seed}-{number}", "truth": truth, "samples": samples}


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    for one in windows(*map(int, sys.argv[1:])):
        print(json.dumps(one, separators=(",", ":")))
