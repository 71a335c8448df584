shown psk_file >outpost.toml
run s_client 'Cipher is PSK-AES128-CCM8'
prints 600 stat -c %a psk.txt
outpost device add probe-1 -c outpost.toml
outpost device rm probe-1 -c outpost.toml 2>warnings
prints 1 grep -c 'works again if the name is added again' warnings
