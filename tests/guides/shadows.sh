export PASSWORD=secret
{ shown '$aws/things'; shown reported_only; outpost passwd lamp <<<$PASSWORD; } >outpost.toml
start_node outpost node -c outpost.toml
retry 'shadow get' true
refused 'NotAuthorized' outpost pub -V 5 -q 1 -u lamp -P $PASSWORD -t '$aws/things/other/shadow/update' -m '{}'
