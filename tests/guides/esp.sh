# shellcheck shell=bash
shown keys_file >outpost.toml
echo 'free_bytes_min = 0' >>outpost.toml
seq 1000 >lamp.bin
run 'rollout start' 'lamp-2-0 \(lamp@2.0\): running'
run 'version=1.0' '^200'
cmp fetched.bin lamp.bin
run 'version=2.0' '^304'
run 'rollout status' 'lamp-1 .*2\.0 .*soaking'
