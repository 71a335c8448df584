start_node outpost dev
outpost shadow set plant-7 desired.on=true
outpost shadow set lamp --name config desired.on=true
run 'shadow get' red
run 'shadow ls' plant-7
start 'shadow watch'
watched() { outpost shadow set lamp desired.level=4711 desired.turn=$RANDOM && grep -q 4711 "$JOB_OUT"; }
eventually watched
run 'shadow why' 'desired.level = 4711'
