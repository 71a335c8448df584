# shellcheck shell=bash
# This machine is the site. It cannot resolve the cloud's name; the proxy has hosts of its own.
machine cloud 10.0.0.1
machine proxy 10.0.0.2
echo '10.0.0.2 proxy.example.com' >>/etc/hosts
ssh proxy 'rm /etc/hosts; echo "10.0.0.1 cloud.example.com" >/etc/hosts'
printf '%s\n' 'Port 3128' 'ConnectPort 443' 'BasicAuth edge secret' >"$STAGE/proxy/etc/tinyproxy.conf"
job ssh proxy tinyproxy -d -c /etc/tinyproxy.conf
eventually prints ':3128' ssh proxy ss -ltn

certs=$STAGE/cloud/etc/outpost/certs
outpost ca init --cluster plant --dir "$certs"
outpost ca issue cloud --dir "$certs" --out "$certs" | sed "s|$certs|/etc/outpost/certs|" >"$certs/../outpost.toml"
printf '%s\n' 'tls_bind = "0.0.0.0:443"' 'ca_key = "certs/ca.key"' >>"$certs/../outpost.toml"
outpost ca token --dir "$certs" >invitation
ssh cloud 'echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start; chown -R outpost: /etc/outpost; systemctl start outpost'

mkdir /etc/outpost
fill PASSWORD secret
fill 'opj-…' "$(head -1 invitation)"
fill 'SHA256:…' "$(grep -o 'SHA256:.*' invitation)"
run 'node join' '^\[proxy\]'
retry 'cluster status' '^cloud .*alive'
keep valve 'cmd/#'
subscribed cmd/valve cloud
ssh cloud mosquitto_pub -q 1 -t cmd/valve -m open
gets valve open
shown no_proxy >exceptions.toml
outpost config check exceptions.toml
