skip_block 'aws iot create-policy' 'needs an account at AWS'
shown Statement | python3 -m json.tool >/dev/null
outpost cert ca
outpost cert server localhost
outpost cert device aws --out .
cp pki/ca.pem AmazonRootCA1.pem
printf '%s\n' 'pattern write %c/sensor/#' 'pattern read %c/cmd/#' 'user cloud' 'topic #' >policy
broker 1884 'allow_anonymous true' 'acl_file policy' 'max_qos 1' 'max_packet_size 131072'
job python3 "$REPO/tests/guides/aws_limits.py"
eventually grep -q running "$JOB_OUT"
cloud=(-p 1884 -u cloud)
keep reader 'site-1/sensor/#' "${cloud[@]}"

secure_service
admin=(-u admin -P "$PASSWORD")
keep valve 'cmd/#' "${admin[@]}"
shown '[[bridge]]' | sed 's/example-ats.*:8883/localhost:8884/' >aws.toml
printf '[[bridge.topic]]\npattern = "more/%s"\ndirection = "in"\n' {1..9} >>aws.toml
printf '[[bridge.topic]]\npattern = "forbidden"\n' >>aws.toml
retry 'bridge ls' '^aws .*(up|connected)'
run 'bridge show'
gets reader 'site-1/sensor/7/temp 21.5' "${cloud[@]}"
mosquitto_pub "${cloud[@]}" -q 1 -t site-1/cmd/valve -m open
gets valve 'cmd/valve open' "${admin[@]}"

keep second 'site-1/sensor/+' "${cloud[@]}"
head -c 140000 /dev/zero | mosquitto_pub "${admin[@]}" -q 1 -t sensor/large -s
mosquitto_pub "${admin[@]}" -q 1 -t forbidden -m x
eventually prints 'refused": 1' outpost bridge show aws --json
has 'too_large": 1'
mosquitto_pub "${admin[@]}" -q 1 -t sensor/2/3/4/5/6/7/8 -m deep
mosquitto_pub "${admin[@]}" -q 2 -r -t sensor/last -m behind
gets second 'sensor/last behind' "${cloud[@]}"
dropped() { mosquitto_pub "${admin[@]}" -q 1 -t sensor/more -n && prints 'refused": 2' outpost bridge show aws --json; }
eventually dropped
