machine lamp 10.0.0.7
install -D -m 644 "$REPO/deploy/outpost.toml" /etc/outpost/outpost.toml
systemctl start outpost
run 'outpost init' 10.0.0.100:8883
has 'Start it: +sudo systemctl restart outpost'
has "SHA256:$(openssl x509 -in /etc/outpost/ca.pem -noout -fingerprint -sha256 | cut -d= -f2)"
export PASSWORD=$(awk '$1 == "password" { print $2 }' $OUT) NEW_PASSWORD=another
fill 'device add lamp-1' 'device add lamp-1 >pasted'
run 'outpost status'
[ -z "$(find /etc/outpost ! -user outpost -o -type f ! -perm 600)" ] || fail "$(ls -lA /etc/outpost)"

start mosquitto_sub
subscribed dev/lamp-1/state
ssh lamp sh -e <pasted
eventually grep -q '^dev/lamp-1/' "$JOB_OUT"
! journalctl -u outpost | grep WARN || fail 'a first message causes a warning'

key=$(grep -oPm1 -- "-P '?\K[^ ']+" pasted)
tls="mosquitto_pub -h 10.0.0.100 -p 8883 --cafile *.pem -q 1"
refused 'not authorised' ssh lamp "$tls -t dev/lamp-1/state -n"
refused 'bad user name or password' ssh lamp "$tls -u lamp-1 -P wrong -t dev/lamp-1/state -n"
refused 'Connection refused' ssh lamp "mosquitto_pub -h 10.0.0.100 -u lamp-1 -P $key -t dev/lamp-1/state -n"
# mosquitto_pub always uses TLS on port 8883.
curl -sS -u "lamp-1:$key" -d on mqtt://127.0.0.1:1883/dev/lamp-1/state
refused curl: ssh lamp "curl -sS -u lamp-1:$key -d on mqtt://10.0.0.100:8883/dev/lamp-1/state"
refused 'not authorised' mosquitto_pub -t dev/lamp-1/state -n
refused 401 ssh lamp 'curl -fsS --cacert *.pem https://10.0.0.100:18080/api/v1/clients'
ssh lamp "curl -fsS --cacert *.pem -u admin:$PASSWORD https://10.0.0.100:18080/api/v1/clients"
for topic in dev/lamp-2/state '$aws/things/lamp-2/shadow/update' other; do
    prints 'Not authorized' ssh lamp "$tls -V 5 -u lamp-1 -P $key -t '$topic' -n"
done
ssh lamp "$tls -u lamp-1 -P $key -t '\$aws/things/lamp-1/shadow/update' -s" <<<'{"state": {"reported": {"level": 4711}}}'
eventually prints 4711 outpost shadow get lamp-1

prints 'Subscribed .mid: 1.: 0' mosquitto_sub -u admin -P "$PASSWORD" -t '$events/device_alarm' -d -E
mosquitto_ctrl -u admin -P "$PASSWORD" dynsec createRole tried
prints tried mosquitto_ctrl -u admin -P "$PASSWORD" dynsec listRoles

run 'config reload'
mosquitto_pub -u admin -P $NEW_PASSWORD -t a -n
refused 'bad user name or password' mosquitto_pub -u admin -P "$PASSWORD" -t a -n

# Further users exist only when the test runs as root.
if [ "$(id -u outpost)" != 0 ]; then
    refused sudo setpriv --reuid 1000 outpost actors
    install -o 1000 /dev/stdin outpost.toml <<<'listen.http.bind = "127.0.0.1:1"'
    outpost actors
    install -d -o 1000 own
    (cd own && setpriv --reuid 1000 outpost init && test -f outpost.toml)
fi
on lamp
run 'outpost init' mqtt.example.org:8883
