shown keys_file >outpost.toml
echo 'free_bytes_min = 0' >>outpost.toml
seq 1000 >pump-2.0.img
seq 2000 >pump-2.1.img
run 'firmware ls' 'pump-os@2.0 +ready .* model=P3'
run curl
cmp fetched.img pump-2.0.img
run '--release' 'added pump-os@2.1'
prints 'pump-os@2.0 +below_floor' outpost firmware ls
has 'pump-os@2.1 +ready .* [0-9a-f]{16},[0-9a-f]{16}'
