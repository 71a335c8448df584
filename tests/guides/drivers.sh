run 'driver ls' 'bme280 +i2c'
[ "$(wc -l <$OUT)" -gt 41 ]
run 'driver describe' 'pressure +float, hPa'
refused 'try w1' outpost driver describe DS18B20

# /run is private, so this is the only system bus.
mkdir /run/dbus
cat >bus.conf <<'END'
<busconfig>
  <listen>unix:path=/run/dbus/system_bus_socket</listen>
  <policy context="default"><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy>
</busconfig>
END
job dbus-daemon --config-file bus.conf
job socat pty,raw,echo=0,link=/tmp/scale pty,raw,echo=0,link=/tmp/far
SOCAT=$JOB
eventually test -S /run/dbus/system_bus_socket -a -e /tmp/far
export DBUS_SYSTEM_BUS_ADDRESS=unix:path=/run/dbus/system_bus_socket PYTHONPATH=$STAGE/peers/usr/lib/python3/dist-packages
export GI_TYPELIB_PATH=${LD_LIBRARY_PATH-}/girepository-1.0
# The distribution's modules fit only its own Python.
python=$(PATH=/usr/bin:$PATH command -v python3)
bluez() { "$python" "$REPO/tests/guides/bluez.py" "$@"; }
start_bluez() { job "$python" -m dbusmock --system --template bluez5; BLUEZ=$JOB; eventually prints '' bluez adapter; }
received() { grep -qx "hw/$1" "$MESSAGES"; }
advertised() { bluez "$1" "$2" && sleep 0.2 && received "$3"; }

shown 'name = "scale"' | sed s,/dev/ttyUSB0,/tmp/scale, >scale.toml
refused "held by \"socat\", process $SOCAT" outpost doctor hardware -c scale.toml
shown 'name = "window"' >outpost.toml
refused 'systemctl restart bluetooth' outpost doctor hardware -c outpost.toml
start_bluez
run 'doctor hardware' 'ok +hardware +window'

printf '\xef\xbb\xbf%s\r\n' 09090909090909090909090909090909 >/tmp/key
{
    cat scale.toml
    shown 'name = "window"' | sed 's/"window"$/"other"/; s/:01/:02/'
    shown 'name = "window"' | sed 's/"window"$/"tag"/; s/bthome/ruuvi/; /objects/d'
    shown 'name = "window"' | sed 's/"window"$/"safe"/; $a settings.key_file = "/tmp/key"'
    shown 'name = "window"' | sed 's/"window"$/"flat"/; $a settings.silence_s = 1'
} >>outpost.toml
start_node outpost node -c outpost.toml
job mosquitto_sub -t 'hw/#' -v
MESSAGES=$JOB_OUT

eventually received 'scale/discarded 0'
printf '\xff\r\n12.5 kg\r\n' >/tmp/far
eventually received 'scale/line 12.5 kg'
eventually received 'scale/discarded 1'
mosquitto_pub -t hw/scale/line/set -m tare
prints '^tare$' timeout $DEADLINE_S head -n 1 /tmp/far

eventually grep -q 'no valid message for 1 s' "$NODE_OUT"
eventually received 'flat/availability offline'
eventually bluez scanning
eventually advertised first '40 02f3fd' 'window/temperature -5.25'
eventually advertised ruuvi '05 fc18 4e20 c87d fff8 0010 03e8 aa16 2a 0001 a4c138000001' 'tag/pressure 1013.25'
bluez forged '40 020000'
for _ in 1 2; do bluez bthome '40 0007 3a01'; done
eventually advertised bthome '40 2d01' 'window/window true'
eventually advertised bthome '41 fe0177 07000000 708c5745' 'safe/temperature 25.06'
[ "$(grep -c 'window/button press' "$MESSAGES")" = 1 ]
refused '' grep -E 'temperature 0|safe/window|other/temperature' "$MESSAGES"
eventually grep -qz 'flat/availability offline.*flat/availability online' "$MESSAGES"

kill "$BLUEZ"
eventually grep -q 'bluetoothd has stopped' "$NODE_OUT"
start_bluez
eventually bluez scanning
eventually advertised bthome '40 2d00' 'window/window false'

run 'driver test sht4x' 'passed +restart'
shown '[lm75]' >lm75.toml
fails 'lm75.toml' 'FAILED  values: temperature is 25.5, and the device has 25$'
