# mosquitto_ctrl exits with 0 after an error, so its output is the evidence.
run getClient 'Roles: +device'
prints 700 stat -c %a outpost-data
