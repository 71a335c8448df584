shown 'name = "lamp"' >outpost.toml
start mosquitto_sub
for state in 'lamp/state off' 'pump/state off' door/state; do eventually grep -q "$state" "$JOB_OUT"; done
run 'outpost hardware ls' 'state released'
run 'outpost actors' pump
eventually grep -q 'lamp/state on' "$JOB_OUT"
eventually grep -qz 'pump/state on.*pump/state off' "$JOB_OUT"
