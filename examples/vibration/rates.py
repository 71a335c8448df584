#!/usr/bin/env python3
"""Counts false alarms and misses. Each input line is {"truth": "healthy" or a fault, "result": {"alarm": …}}."""
import collections
import json
import sys

seen, wrong = collections.Counter(), collections.Counter()
for line in map(json.loads, sys.stdin):
    seen[line["truth"]] += 1
    wrong[line["truth"]] += line["result"]["alarm"] == (line["truth"] == "healthy")
for truth in sorted(seen, key=lambda truth: (truth != "healthy", truth)):
    kind = "false alarms" if truth == "healthy" else "missed"
    print(f"{truth}: {wrong[truth]} of {seen[truth]} {kind} ({100 * wrong[truth] / seen[truth]:.1f} %)")
