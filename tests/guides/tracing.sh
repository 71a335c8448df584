start_node outpost dev
keep panel 'plant/#'
run 'ways?topic' '"client_id":"panel"'
run 'ways?trace_id' plant/8/temp

# No collector runs on this machine.
stop_node
shown otlp_endpoint >outpost.toml
start_node outpost node -c outpost.toml --set telemetry.sample_one_in=1
mosquitto_pub -q 1 -t plant/7/temp -m 21.5
eventually grep -q 'telemetry collector: cannot export spans to http://localhost:4318' "$NODE_OUT"

for address in localhost:4318 grpc://localhost http://localhost:99999; do
    echo "telemetry.otlp_endpoint = '$address'" >wrong.toml
    refused 'no HTTP or HTTPS address' outpost config check wrong.toml
done
