secure_service
publish() { mosquitto_pub -u "$1" -P "$2" -i "${3:-$1}" -t "dev/$1/state" -q 1 -n; }
printed_key() { grep -oP -- '-P \K[0-9a-f]{64}' $OUT; }

run 'add lamp-1' 'BEGIN CERTIFICATE'
old=$(printed_key)
run 'add pump-7' '^[0-9a-f]{64}$'
pump=$(tail -n 1 $OUT) # a warning about the role stands before the key
publish pump-7 "$pump"
refused Refused publish pump-7 "$pump" another-id
run 'device ls' 'pump-7 +enabled +device,pump +pump-7 +2040-01-01 +file'

job mosquitto_sub -u lamp-1 -P "$old" -t dev/lamp-1/set
subscribed dev/lamp-1/set
run 'device show' disabled
eventually grep -q Refused "$JOB_OUT"
run 'device enable'
publish lamp-1 "$old"
run 'device rotate'
new=$(printed_key)
publish lamp-1 "$new"
refused Refused publish lamp-1 "$old"
run 'device rm'
refused Refused publish lamp-1 "$new"

run 'device import' '^1 stored'
publish meter-1 "$KEY"
run 'device export'
grep -qFf batch.txt fleet.txt
