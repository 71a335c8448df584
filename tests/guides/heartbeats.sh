secure_service
run mosquitto_sub '^online$'
run /shadow '"battery":80'
