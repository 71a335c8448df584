secure_service
printf '[limits]\nqueue_messages_max = 500\n' >shared.toml
run 'config push' 'gw +applied'
