# shellcheck shell=bash
run 'outpost init'
fill PASSWORD "$(awk '$1 == "password" { print $2 }' "$OUT")"
before 'leaf add'
cloud=$NODE
run 'leaf add' '^outpost leaf join 127.0.0.1:17447 --name site-1'
fill opl-… "$(grep -o 'opl-[^ ]*' "$OUT")"
fill 3F9A… "$(sed -n 's/.*--fingerprint \([^ ]*\).*/\1/p' "$OUT")"
run 'leaf join'
shown checks.pressure >site/conf.d/pump.toml
retry 'leaf ls' '^site-1 +ok'
run 'device add'
fill KEY "$(sed -n 's/.* -P \([0-9a-f]*\) .*/\1/p' "$OUT")"
start 'outpost sub'
application=$JOB_OUT
eventually prints '"receivers_count": [1-9]' outpost why --json site-1/site-1-pump/data -c cloud/outpost.toml
retry '3.1'
eventually grep -qF '{"pressure": 3.1}' "$application"
retry 'shadow get' '"speed": 900'

NODE=$cloud stop_node
retry 'fleet -c site' '^site-1-pump +degraded +check .*reported.pressure is 0.4'
stop_node
retry 'leaf ls' '^site-1 +away'
run 'shadow set'
refused '' grep -qF 0.4 "$application"

retry 'shadow get' '"speed": 1200'
has '"speed": 400'
retry 'shadow get' '"speed": 400'
has '"speed": 1200'
eventually grep -qF '{"pressure": 0.4}' "$application"
retry 'fleet show' 'fails the check pressure: reported.pressure is 0.4'
retry 'fleet -c cloud' '^site-1-pump +ok'
