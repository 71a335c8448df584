run 'kill -9'
wait $NODE || true
run 'wc -l' '^100$'
stop_node
mv outpost-data /var/lib/outpost
run 'store salvage' sound
