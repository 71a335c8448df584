echo '127.0.0.1 broker.example.org' >>/etc/hosts
outpost cert ca
outpost cert server broker.example.org
install -D pki/ca.pem /etc/ssl/certs/ca-certificates.crt
mosquitto_passwd -b -c passwords edge-1 secret
broker 8883 'certfile pki/server.pem' 'keyfile pki/server.key' 'password_file passwords'
cloud=(-h broker.example.org -p 8883 --cafile pki/ca.pem -u edge-1 -P secret)
keep reader '#' "${cloud[@]}"
mkdir /etc/outpost
echo secret >/etc/outpost/cloud.password
shown '[[bridge]]' >/etc/outpost/outpost.toml
systemctl start outpost
run 'bridge show' broker.example.org
start mosquitto_sub
eventually grep -q 'cloud/state 1' "$JOB_OUT"
mosquitto_pub -q 1 -t sensor/7/t -m 21
gets reader 'site1/sensor/7/t 21' "${cloud[@]}"
