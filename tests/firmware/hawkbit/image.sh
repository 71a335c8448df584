# Makes os.swu, which writes os+1.img to the file `slot`, and its certificate swu.pem.
cp os+1.img os.img
cat >sw-description <<END
software = { version = "2.0"; hardware-compatibility = ["1.0"];
  images = ({ filename = "os.img"; device = "/tmp/slot"; sha256 = "$(sha256sum os.img | cut -c-64)"; }); };
END
for name in swu other; do
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -out $name.pem -subj /CN=$name \
        -addext keyUsage=digitalSignature -addext extendedKeyUsage=emailProtection
done
openssl cms -sign -in sw-description -out sw-description.sig -signer swu.pem -inkey swu.key -outform DER -nosmimecap -binary
printf '%s\n' sw-description sw-description.sig os.img | cpio -o -H crc >os.swu
outpost firmware add os.swu --name os --version 2.0 --for model=P3 --sign alice.key
: >slot
