page README.md
skip_block 'cargo run' 'builds the program and runs this test'
export BROWSER=true
start_node outpost
start 'outpost sub'
subscribed plant/7/temp
run 'outpost pub'
eventually grep -q 'plant/7/temp 21.5' "$JOB_OUT"
run 'shadow get' true
skip 'lab cut' 'tests/commands/lab.rs runs it'
stop_node
run 'device add' 'BEGIN CERTIFICATE'
