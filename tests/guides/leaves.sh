# shellcheck shell=bash
# This machine is the hub.
machine site 203.0.113.1
ip address add 203.0.113.10/24 dev lan
run 'leaf add site-1' '^(sudo )?outpost leaf join 203.0.113.10:17447 --name site-1'
fill opl-… "$(grep -o 'opl-[^ ]*' "$OUT")"
fill 3F9A… "$(sed -n 's/.*--fingerprint \([^ ]*\).*/\1/p' "$OUT")"
on site
run 'leaf join' 'site-1 is a leaf of cloud-1'
on gw
ssh site systemctl start outpost
run 'device add' 'in the share of the leaf site-1'
retry 'leaf ls' '^9 new, 1 ok'
prints ' -t site-1/door/hello ' ssh site outpost device add door
run 'leaf enrol --list' '^shop +0 of 200'
run 'status --site' 'a leaf of cloud-1'
run 'logs --site' 'the node is up'
retry 'leaf show' '^rule +hot +1 +running'
shown sessions_max >north.toml
run 'config push' 'applied at 1 of 1 sites'
run keygen
for etc in "$STAGE"/{gw,site}/etc/outpost; do
    install -m 644 alice.pub "$etc"
    { shown keys_file; echo 'free_bytes_min = 0'; } >"$etc/conf.d/firmware.toml"
done
outpost config reload
seq 1000 >pump-2.0.img
run 'firmware send'
eventually prints '^release +pump-os@2.0 +ready' outpost leaf show site-1
run 'leaf set'
eventually prints 'there is no rule' ssh site outpost rule ls
