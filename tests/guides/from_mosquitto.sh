export PASSWORD=secret
mkdir -p /etc/mosquitto/conf.d config vault
mosquitto_passwd -H sha512 -c -b /etc/mosquitto/passwd panel $PASSWORD
mosquitto_passwd -b /etc/mosquitto/passwd admin $PASSWORD
printf '%s\n' 'user admin' 'topic #' 'user panel' 'topic plant/+/lamp' >/etc/mosquitto/acl
printf '%s\n' 'persistence true' 'include_dir /etc/mosquitto/conf.d' >/etc/mosquitto/mosquitto.conf
printf '%s\n' 'listener 1883' 'password_file /etc/mosquitto/passwd' 'acl_file /etc/mosquitto/acl' \
    'queue_qos0_messages true' >/etc/mosquitto/conf.d/site.conf
run 'import mosquitto /etc' 'Users: 2, access rules: 2'
[[ $(cat "$OUT") == *"$(shown 'Not carried over')"* ]] || fail "the list differs from the page"
run plant/7/lamp
cp /etc/mosquitto/passwd vault/users
printf '%s\n' 'listener 1883' 'password_file /mosquitto/secrets/users' >config/mosquitto.conf
run --map 'Users: 2'
broker 1884 'password_file /etc/mosquitto/passwd'
mosquitto_pub -p 1884 -u admin -P $PASSWORD -q 1 -r -t plant/7/state -m on
# -W ends mosquitto_sub with exit code 27.
set +o pipefail
run --retained-only
prints plant/7/state outpost retained ls '#'
