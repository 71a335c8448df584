# shellcheck shell=bash
shown 'partition edge cloud for 5s' >cut.chaos
run 'cut.chaos' '^Passed: no violation, with 2 faults'
grep -q '<h1>Chaos run: Passed' chaos-report.html
run '--seed 7' '^seed 7'
run '--faults' 'partition'
run '--scenarios' '^maintenance +Restarts'
run 'plant.chaos --for 30s' '^nodes cloud-1 cloud-2'
skip '--config' 'it takes 85 s'
skip '--console' 'tests/console/lab.rs runs it'
skip '--json' 'tests/commands/chaos.rs runs it'
