printf '%s\n' 'reporting-disabled = true' '[meta]' 'dir = "meta"' '[data]' 'dir = "data"' 'wal-dir = "wal"' >influxdb.conf
job influxd -config influxdb.conf
influxd=$JOB
query() { curl -sSf 'http://localhost:8086/query?db=plant' --data-urlencode "q=$1"; }
eventually query 'SHOW DATABASES'
secure_service
cp /etc/outpost/outpost.toml without_sink.toml
shown '"history"' >>/etc/outpost/outpost.toml
retry 'sink ls' 'history +influxdb +http://localhost:8086 +idle +0 +1 '
prints '21.5' query 'SELECT temp FROM mqtt'
retry 'sink dead' 'field type conflict'
run 'sink retry' 'again: 1'
eventually prints idle outpost sink ls
run 'sink drop' 'deleted: 1'
grep -q off rejected.jsonl

kill "$influxd"
wait "$influxd"
outpost pub -u oven-7 -P "$KEY" -i oven-7 -q 1 -t dev/oven-7/state -m 22
retry 'sink skip' 'is a dead letter'
cat without_sink.toml >/etc/outpost/outpost.toml
outpost config reload
run 'sink rm' 'is deleted'
