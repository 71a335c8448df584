printf '%s\n' 'reporting-disabled = true' '[meta]' 'dir = "meta"' '[data]' 'dir = "data"' 'wal-dir = "wal"' >influxdb.conf
job influxd -config influxdb.conf
influxd=$JOB
query() { curl -sSf 'http://localhost:8086/query?db=plant' --data-urlencode "q=$1"; }
eventually query 'CREATE DATABASE plant'
mkdir /etc/outpost
shown '"history"' >/etc/outpost/outpost.toml
retry 'sink ls' 'history +influxdb +http://localhost:8086 +idle +0 +1 '
prints '21.5' query 'SELECT temp FROM mqtt'
retry 'sink dead' 'field type conflict'
run 'sink retry' 'again: 1'
eventually prints idle outpost sink ls
run 'sink drop' 'deleted: 1'
grep -q off rejected.jsonl

kill "$influxd"
wait "$influxd"
outpost pub -q 1 -t plant/7/oven -m 22
retry 'sink skip' 'is a dead letter'
: >/etc/outpost/outpost.toml
systemctl restart outpost
run 'sink rm' 'is deleted'
