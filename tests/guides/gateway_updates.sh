# shellcheck shell=bash
# This machine is the hub. A restart of the service stands for the reboot of the gateway.
machine site 10.0.0.1
outpost init --name cloud-1
outpost leaf init --advertise 10.0.0.100:17447
outpost firmware keygen alice
trust() {
    install -m 644 alice.pub "$STAGE/$1/etc/outpost"
    printf '%s\n' '[firmware]' 'keys_file = "/etc/outpost/alice.pub"' 'free_bytes_min = 0' '[hawkbit]' 'poll_s = 1' \
        >"$STAGE/$1/etc/outpost/conf.d/firmware.toml"
}
trust gw
systemctl start outpost
{ outpost leaf add site-1 | tr -d '\n'; echo ' --no-start'; } | ssh site bash
trust site
ssh site systemctl start outpost

seq 100000 >os.img
: >/tmp/second
cat >sw-description <<END
software = { version = "2.0"; hardware-compatibility = ["1.0"]; stable = { second = {
  images = ({ filename = "os.img"; device = "/tmp/second"; sha256 = "$(sha256sum os.img | cut -c-64)"; }); }; }; };
END
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout swu.key -out "$STAGE/site/etc/swu.pem" -subj /CN=swu \
    -addext keyUsage=digitalSignature -addext extendedKeyUsage=emailProtection
openssl cms -sign -in sw-description -out sw-description.sig -signer "$STAGE/site/etc/swu.pem" -inkey swu.key -outform DER -nosmimecap -binary
printf '%s\n' sw-description sw-description.sig os.img | cpio -o -H crc >gateway-2.0.swu
fill '-p reboot' '-B none -p "touch /tmp/rebooted"'
# All processes of SWUpdate end together.
fill 'swupdate -f' 'exec unshare --pid --fork --kill-child swupdate -f'

run 'device add'
shown suricatta | sed "s/KEY/$(<site-1-os.key)/" >"$STAGE/site/etc/swupdate.cfg"
eventually prints site-1-os ssh site outpost device ls
on site
start 'stable,second'
updater=$JOB
on gw
run 'rollout start'
eventually prints 'site-1-os .*rebooting' outpost rollout status gateway-os-2-0 --devices all
eventually test -e /tmp/rebooted
cmp os.img /tmp/second
kill -9 "$updater"
sed -i 's/"1.0"/"2.0"/' "$STAGE/site/etc/swupdate.cfg"
ssh site systemctl restart outpost
on site
retry 'cluster status'
start 'stable,first'
on gw
retry 'rollout status' 'site-1-os .*2\.0 +soaking'
