shown TUMBLINGWINDOW >mean.json
start_node outpost dev
run 'outpost sub' '^alarm/p7 \{"temp":40\}$'
retry 'rule why' 'temp is 20'
run 'rule trace' 'result: \{"temp":40\}'
run 'rule test' 'result: \{"f":122(\.0)?\}'
run 'rule rollback' 'version 3'
run 'rule add mean' 'running'
run 'rule add total' 'rule total, version 1, dialect aws: running'
