secure_service
outpost ca init --cluster plant --dir cluster-ca
for n in 1 2 3; do machine n$n 10.0.0.$n; done
member n1 n1 cluster-ca
member n2 n2 cluster-ca n1
member n3 n3 cluster-ca n1
sees n2 n1 alive
run 'restart outpost'
sees n2 n1 alive
run 'openssl x509' notAfter
cmp renewed/node.pem $STAGE/n1/etc/outpost/cluster/node.pem
eventually prints 'loaded new certificates' ssh n1 journalctl -u outpost

echo '10.0.0.100 gw.example.org' >>/etc/hosts
publish() { mosquitto_pub -h gw.example.org -p 8883 --cafile /etc/outpost/ca.pem -u admin -P "$PASSWORD" -q 1 -t a -n; }
refused '' publish
run 'config reload'
publish
prints '^outpost 600$|^root 600$' stat -c '%U %a' /etc/outpost/server.key

on n3
keep logger 'plant/#'
on gw
subscribed plant/7 n1
run 'for node'
ssh n1 mosquitto_pub -q 1 -t plant/7 -m renewed
on n3
gets logger renewed
