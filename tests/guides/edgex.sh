shown 'hardware.edgex' >outpost.toml
cp -r "$REPO/hardware/edgex/samples" res
sed -i s/COILS/COIL/ res/boiler.yaml
run 'config check' 'boiler.yaml:13: primaryTable: .* write one of COILS'
