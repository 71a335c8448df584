machine edge 10.0.0.2
outpost ca init
member gw edge-2 ca
member edge edge-7 ca gw
sees gw edge-7 alive
run 'cluster graph' '─ edge-7'
ssh edge systemctl stop outpost
retry 'cluster forget'
run 'systemctl restart'
prints 'edge-7 \(this node\)' outpost cluster graph
