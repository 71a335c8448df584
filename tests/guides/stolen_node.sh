machine edge 10.0.0.2
outpost ca init
member gw office ca
member edge edge-7 ca gw
sees gw edge-7 alive
run 'cluster evict' 'edge-7 is evicted'
eventually prints 'this node is evicted' ssh edge journalctl -u outpost
run 'openssl crl' 'verify OK'
run 'ca issue'
cp certs/* $STAGE/edge/etc/outpost/cluster
ssh edge 'systemctl stop outpost; rm -r /var/lib/outpost; systemctl start outpost'
sees gw edge-7 alive
# The office becomes the hub of a leaf.
cp -r ca $STAGE/gw/etc/outpost/ca
printf '%s\n' 'ca_key = "/etc/outpost/ca/ca.key"' 'advertise = "10.0.0.100:17447"' >>$STAGE/gw/etc/outpost/outpost.toml
ssh gw 'chown -R outpost: /etc/outpost; systemctl restart outpost'
sees gw edge-7 alive
eventually outpost leaf add site-7
run 'cluster evict site-7' 'site-7 is evicted'
run 'leaf line' 'outpost leaf join 10.0.0.100:17447 --name site-7'
