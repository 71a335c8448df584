# The clients of AWS run if they are installed; curl stands in for `aws` otherwise:
#   pip install --target FOLDER/aws awscli awsiotsdk AWSIoTPythonSDK; OUTPOST_PEERS=FOLDER tests/guides/run jobs
export PYTHONPATH=$STAGE/peers/aws
aws() { python3 -m awscli "$@"; }
has_aws() { [ -d "$PYTHONPATH/awscli" ]; }
api() { curl -fsS --cacert ca.pem -H "X-Amz-Security-Token: $AWS_SESSION_TOKEN" "$AWS_ENDPOINT_URL$1" "${@:2}"; }
# create JOB TARGET DOCUMENT
create() {
    before "create-job --job-id $1"
    if has_aws; then run create-job "job/$1"; return; fi
    skip create-job 'needs awscli'
    api "/jobs/$1" -X PUT -d "{\"targets\": [\"arn:aws:iot:local:0:$2\"], \"document\": \"${3//\"/\\\"}\"}"
}

secure_service
run 'device add'
KEY=$(grep -oPm1 -- "-P '?\K[^ ']+" $OUT)
create flush-1 thing/pump-1 '{"operation": "flush"}'
run start-next '"status":"IN_PROGRESS".*"jobDocument":\{"operation":"flush"\}'
run SUCCEEDED '^\{"timestamp":[0-9]+\}$'
eventually prints COMPLETED api /jobs/flush-1
if has_aws; then run describe-job '"numberOfSucceededThings": 1'; else skip describe-job 'needs awscli'; fi
run 'rollout status' '1 of 1 device'
for topic in pump-2/jobs/start-next pump-1/jobs/notify-next pump-1/jobs/get/accepted; do
    prints 'Not authorized' mosquitto_pub -V 5 -q 1 -u pump-1 -P "$KEY" -t "\$aws/things/$topic" -m {}
done

{ shown keys_file; echo 'free_bytes_min = 0'; } >firmware.toml
seq 1000 >pump-2.0.img
create fw-2 thinggroup/device '{"release": "pump-os@2.0"}'
run next/get "\"version\":\"2.0\".*\"size\":3893,\"sha256\":\"$(sha256sum pump-2.0.img | cut -c-64)\""
curl -fsS --cacert ca.pem "$(grep -oP '"url":"\K[^"]+' $OUT)" | cmp - pump-2.0.img

if has_aws; then
    outpost cert device sdk-1 --dir /etc/outpost --out .
    install -o outpost /dev/stdin /etc/outpost/conf.d/sdks.toml <<'END'
listener = [{ name = "sdks", transport = "tls", bind = "127.0.0.1:8884", cert = "/etc/outpost/server.pem", key = "/etc/outpost/server.key", client_ca = "/etc/outpost/ca.pem" }]
security.acl = [{ effect = "allow", who = "user:sdk-1", filter = "$aws/things/%u/jobs/#" }]
END
    systemctl restart outpost
    python3 -u "$REPO/tests/guides/jobs_sdks.py"
fi
