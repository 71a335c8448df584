# Updates the file `slot` to an image that differs from the running one in three places.
head -c 3000000 /dev/zero | openssl enc -aes-128-ctr -K "$(printf %032d 0)" -iv "$(printf %032d 0)" >running
cp running new.img
for offset in 300000 1500000 2700000; do echo changed | dd of=new.img bs=1 seek=$offset conv=notrunc status=none; done
zck -u --chunk-hash-type sha256 --output new.zck new.img
head -c "$(zck_read_header -v new.zck | sed -n 's/^Header size: //p')" new.zck >new.header
cat >sw-description <<END
software = { version = "2.0"; hardware-compatibility = ["1.0"];
  images = ({ filename = "new.header"; type = "delta"; device = "/tmp/slot"; sha256 = "$(sha256sum new.header | cut -c-64)";
    properties = { url = "$OUTPOST_URL/firmware/$(sha256sum new.zck | cut -c-64)/new.zck";
      chain = "raw"; source = "/tmp/running"; zckloglevel = "error"; }; }); };
END
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout swu.key -out swu.pem -subj /CN=images \
    -addext keyUsage=digitalSignature -addext extendedKeyUsage=emailProtection
openssl cms -sign -in sw-description -out sw-description.sig -signer swu.pem -inkey swu.key -outform DER -nosmimecap -binary
# If the whole file fits a socket's buffer, SWUpdate 2022.12 may ask for the result before it has begun, and exit with 1.
head -c 300000 /dev/zero >padding
printf '%s\n' sw-description sw-description.sig padding new.header | cpio -o -H crc >delta.swu
outpost firmware add delta.swu --public new.zck --name os --version 2.0 --sign alice.key

: >slot
curl -fsS -o fetched.swu "$(outpost firmware ls --urls | grep delta.swu)"
unshare -rm "$REPOSITORY/tests/firmware/own_tmp" timeout -s KILL 25 swupdate -H board:1.0 -k swu.pem -B none -i fetched.swu
cmp slot new.img
