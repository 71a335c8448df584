# shellcheck shell=bash
# The mock cluster chooses its own ports, so they replace the address in the guide.
mock() {
    {
        echo '["mock", "topic_create", "telemetry", 3, 3]'
        echo '["mock", "topic_create", "commands", 3, 3]'
        echo '["write", "commands", [{"key": "oven-7", "value": "off"}], {}]'
        sleep infinity
    } | PYTHONPATH="$STAGE/peers/python" python3 "$REPO/tests/sinks/kafka_cluster.py" >brokers.txt
}
job mock
eventually grep -q null brokers.txt
brokers=$(head -1 brokers.txt | tr -d '"')
secure_service
shown '"telemetry"' | sed "s/localhost:9092/$brokers/" >>/etc/outpost/outpost.toml
retry 'sink ls' 'telemetry +kafka +kafka://[^ ]+ +idle +0 +1 '
retry 'source ls' 'commands +kafka://[^ ]+ +[^ ]+ +reading +0 +1 '
