shown keys_file >outpost.toml
ln -s "$REPO/examples" examples
run 'module ls' 'vibration +ready +1 +outpost'
start 'outpost sub'
subscribed scores/hall
run synthetic.py
wait "$JOB"
run rates.py
shown 'false alarms' | diff - "$OUT"
run 'add vibration.module' 'added vibration, version 2'
