start_node outpost dev
keep panel 'plant/#'
run 'ways?topic' '"client_id":"panel"'
run 'ways?trace_id' plant/8/temp
