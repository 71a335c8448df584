for n in 1 2 3 4; do
    machine n$n 10.0.0.$n
    ssh n$n mkdir /etc/outpost
done
before 'for node'
for node in n1 n2 n3; do shown "name = \"$node\"" >$node/outpost.toml; done
run 'for node'
! grep warning $OUT || fail 'a configuration has warnings'
retry 'cluster status' '^n3 .*alive'
sees n2 n3 alive

run 'reader -E'
subscribed dev/lamp-1/state n2
retry 'lamp -m on'
run 'reader -v' 'dev/lamp-1/state on'
# mosquitto_sub may leave before its PUBACK.
ssh n3 outpost client queue drain logger --yes
refused 'not authorised' mosquitto_pub -h n1 -p 8883 --cafile device-ca/ca.pem -t a -n
prints 'Not authorized' lamp -V 5 -t dev/lamp-2/state -m on
run 'reader -h'
seq 50 | cmp - $OUT

run 'ca token'
fill opj-… "$(sed -n 1p $OUT)"
fill SHA256:… "$(grep -o 'SHA256:.*' $OUT)"
umask 022
ssh n4 outpost init
on n4
retry 'cluster status' '^n3 .*alive'
