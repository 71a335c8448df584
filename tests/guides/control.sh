# shellcheck shell=bash
job env PYTHONPATH="$STAGE/peers/python" python3 "$REPO/tests/wires/field/tank.py"
plant=$JOB_OUT
eventually grep -q /dev/ "$plant"
shown 'name = "pump"' | sed "s|/dev/ttyUSB0|$(grep -m1 /dev/ "$plant")|" >outpost.toml
run 'rule add fill' 'running'
retry 'hardware ls' 'pump/run 1, held by fill'
run 'outpost pub'
eventually grep -q '^pump 0' "$plant"
before 'outpost status'
eventually sh -c 'outpost status | grep -q "output pump/run.*in hand.*wants 1"'
skip 'outpost status' 'it has run above, and fails while it lists a problem'
run 'hardware auto' 'follows its rule again'
eventually sh -c "[ \$(grep -c '^pump 1' '$plant') = 2 ]"
