secure_service
admin=(-u admin -P "$PASSWORD")
keep logger 'plant/#' "${admin[@]}"
mosquitto_pub "${admin[@]}" -q 1 -r -t plant/before -m 1
outpost shadow set lamp desired.level=4711
echo private | install -o outpost /dev/stdin /etc/outpost/notes.txt
install -D -o outpost /dev/null /etc/outpost/conf.d/old.toml.bak
run 'outpost backup' 'does not name them: notes.txt'
run '--check' 'is sound'
prints '^600$' stat -c %a edge-1.tar.gz
mosquitto_pub "${admin[@]}" -q 1 -r -t plant/after -m 2
run 'systemctl stop'
rm -r /etc/outpost
run 'retained ls' plant/before
! grep plant/after $OUT || fail 'the store is not that of the backup'
[ -z "$(find /etc/outpost -name notes.txt -o -name '*.bak')" ] || fail 'the backup has a file that the node does not use'
gets logger 'plant/before 1' "${admin[@]}"
prints 4711 outpost shadow get lamp
outpost audit verify
