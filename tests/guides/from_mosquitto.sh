outpost cert ca --dir /etc/outpost
outpost cert server localhost --dir /etc/outpost
shown 'name = "gw-1"' >outpost.toml
export PASSWORD=secret
outpost passwd admin <<<$PASSWORD >>outpost.toml
printf '[[security.acl]]\neffect = "allow"\nwho = "user:admin"\nfilter = "#"\n' >>outpost.toml
broker 1884 'allow_anonymous true'
mosquitto_pub -p 1884 -q 1 -r -t plant/7/state -m on
# -W ends mosquitto_sub with exit code 27.
set +o pipefail
run --retained-only
prints plant/7/state outpost retained ls '#'
