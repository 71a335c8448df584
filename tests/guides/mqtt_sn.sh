shown 'name = "sensors"' >outpost.toml
start 'outpost sub'
subscribed plant/temp
run /dev/udp
eventually grep -qx 'plant/temp 21.5' "$JOB_OUT"
skip_block mqtt-sn-pub 'mqtt-sn-tools has no package'
