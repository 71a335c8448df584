start_node outpost dev
run 'key add'
run 'curl -s' outpost_store_sync_seconds_bucket
