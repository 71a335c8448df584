shown 'name = "coap"' >outpost.toml
run 'get coap://127.0.0.1/ps' '^21.5'
run mosquitto_sub '^21.5'
start '-s 600'
subscribed orders/valve
run mosquitto_pub
eventually grep -q close "$JOB_OUT"
run 'post -t json' '"version":1'
run 'get coap://127.0.0.1/things' '"on":true'
run coap-client-openssl '^21.5'
run 'client ls' lamp
