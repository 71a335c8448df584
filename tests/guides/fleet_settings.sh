# shellcheck shell=bash
start_node outpost dev
outpost fleet watch pump-1 pump-2
run 'dry-run' 'would write 2 of 2'
run 'shadow set' 'wrote 2 of 2'
outpost shadow set pump-1 reported.interval=60
run 'shadow deltas' '1 of 2 shadows applied'
