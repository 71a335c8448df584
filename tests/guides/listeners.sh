shown 'name = "devices"' >outpost.toml
start 'outpost sub'
subscribed state
run mosquitto_pub
received() { [ "$(grep -c '^state o' "$JOB_OUT")" = 3 ]; }
eventually received
run /metrics 'listener="quic"'
