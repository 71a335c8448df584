# Starting points that several guides assume.

# A running service from `outpost init`. Sets PASSWORD.
secure_service() {
    PASSWORD=$(outpost init | awk '$1 == "password" { print $2 }')
    export PASSWORD
    systemctl start outpost
}

# member MACHINE NAME CA-FOLDER [SEED]: a running service in a cluster, without users.
member() {
    local folder=$STAGE/$1/etc/outpost
    mkdir -p "$folder"
    outpost ca issue "$2" --dir "$3" --out "$folder/cluster" | sed "s|$folder|/etc/outpost|; s|\[\]|[${4:+\"$4:17447\"}]|" >"$folder/outpost.toml"
    ssh "$1" 'chown -R outpost: /etc/outpost; systemctl start outpost'
}

# sees MACHINE NODE STATE: waits for a line of `cluster status`.
sees() { eventually prints "^$2 .*($3)" ssh "$1" outpost cluster status; }

# broker PORT LINE…: a Mosquitto with these lines in its configuration.
broker() {
    printf '%s\n' 'user root' "listener $1" "${@:2}" >"mosquitto-$1.conf"
    job mosquitto -c "mosquitto-$1.conf"
    eventually grep -q running "$JOB_OUT"
}

# keep ID FILTER [OPTION…] creates a kept session; gets ID PATTERN [OPTION…] checks its next message.
keep() { _client "$1" -t "$2" -E "${@:3}"; }
gets() { prints "$2" _client "$1" -t none -v -C 1 -W $DEADLINE_S "${@:3}" || fail "$1 did not get: $2"; }
_client() { ssh "$_machine" "mosquitto_sub -c -q 1 -i ${*@Q}"; }
