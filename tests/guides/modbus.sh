shown 'name = "meter"' >outpost.toml
job env PYTHONPATH="$STAGE/peers/python" python3 "$REPO/tests/wires/field/unit.py" tcp 1502
eventually grep -q tcp:// "$JOB_OUT"
start mosquitto_sub
for value in 'voltage 230.1' 'pump true'; do eventually grep -q "$value" "$JOB_OUT"; done
run mosquitto_pub
eventually grep -q 'target 21.5' "$JOB_OUT"
