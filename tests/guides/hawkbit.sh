shown keys_file >outpost.toml
echo 'free_bytes_min = 0' >>outpost.toml
seq 1000 >pump-2.0.swu
run configData
retry curl 'deploymentBase/[0-9]+'
run 'rollout status' 'pump-1 .*1\.0 .*got the offer'
