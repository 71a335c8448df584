secure_service
shown user:homeassistant >home.toml
run mosquitto_sub '"Cellar"'
refused NotAuthorized outpost pub -V 5 -q 1 -u zigbee2mqtt -P "$Z2M" -t dev/lock/set -m open
shown 0.0.0.0:1883 >>/etc/outpost/conf.d/home.toml
systemctl restart outpost
prints 12.5 mosquitto_sub -h gw -u homeassistant -P "$HA" -t zigbee2mqtt/cellar -C 1
refused 'not authorised' mosquitto_pub -h gw -t a -n
run 'retained ls' cellar/config
