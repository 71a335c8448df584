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
