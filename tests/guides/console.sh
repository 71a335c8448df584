export BROWSER=true
start_node outpost
run 'outpost console' '^http://127.0.0.1:18080/#cluster\?code='
skip 'lab cut' 'tests/console/lab.rs runs it'
run '--print' 'code='
