# Machines of a guide: each has its own /etc, /var/lib, home and address on one network without a way out.

export STAGE=/run/stage REPO=/run/stage/repo

# Makes the real root read-only, and this shell the machine "gw" at 10.0.0.100.
isolate() {
    # Opened first, because the checkout may lie below /run, as on a removable disk.
    local program=${OUTPOST_BIN:-$1/target/debug/outpost} peers=/dev/null
    [ ! -d "$OUTPOST_PEERS" ] || peers=$OUTPOST_PEERS
    exec 6<"$program" 7<"${OUTPOST_OLD_BIN:-$program}" 8<"$1" 9<"$peers"
    mount -t tmpfs tmpfs /run
    mkdir -p $STAGE/{bin,repo,peers,etc/ssl,etc/systemd/system,logs,blocks}
    touch $STAGE/bin/outpost $STAGE/old
    mount --no-canonicalize --bind -o ro /proc/self/fd/6 $STAGE/bin/outpost
    mount --no-canonicalize --bind -o ro /proc/self/fd/7 $STAGE/old
    mount --no-canonicalize --bind -o ro /proc/self/fd/8 $REPO
    if [ -d /proc/self/fd/9 ]; then
        mount --no-canonicalize --bind -o ro /proc/self/fd/9 $STAGE/peers
        export LD_LIBRARY_PATH=$STAGE/peers/usr/lib/$(uname -m)-linux-gnu
    fi
    exec 6<&- 7<&- 8<&- 9<&-
    export PATH=$STAGE/bin:$PATH:$STAGE/peers/usr/bin:$STAGE/peers/usr/sbin:$STAGE/peers/bin
    export HOME=/run/home NO_COLOR=1 LC_ALL=C.UTF-8
    local name uid=0
    for name in sudo ssh systemctl journalctl; do install "$REPO/tests/guides/stand_in" $STAGE/bin/$name; done
    for name in alternatives ld.so.cache protocols services ssl/openssl.cnf; do
        [ ! -e /etc/$name ] || cp -RP /etc/$name $STAGE/etc/$name
    done
    # A user namespace has one user id only.
    ! setpriv --reuid 999 --regid 999 --clear-groups true 2>/dev/null || uid=999
    printf '%s\n' "root:x:0:0::$HOME:/bin/sh" "outpost:x:$uid:$uid::/:/bin/false" >$STAGE/etc/passwd
    printf '%s\n' root:x:0: outpost:x:$uid: >$STAGE/etc/group
    printf '%s\n' '127.0.0.1 localhost' '10.0.0.100 gw' >$STAGE/hosts
    ln -s $STAGE/hosts $STAGE/etc/hosts
    echo 'hosts: files' >$STAGE/etc/nsswitch.conf
    cp "$REPO/deploy/systemd/outpost.service" $STAGE/etc/systemd/system
    mkdir $HOME
    mount -o remount,bind,ro /
    mount -t tmpfs tmpfs /tmp
    _furnish gw
    echo $$ >$STAGE/gw/pid
    ip link add lan type bridge
    ip address add 10.0.0.100/24 dev lan
    ip link set lan up
    cd
}

# machine NAME ADDRESS: another machine, for `ssh NAME` and `on NAME`.
machine() {
    unshare --net --mount --uts bash -ec "$(declare -f _furnish); _furnish $1; echo \$\$ >$STAGE/$1/pid; exec sleep infinity" &
    eventually test -s "$STAGE/$1/pid"
    echo "$2 $1" >>/etc/hosts
    ip link add name "$1" master lan up type veth peer name eth0 netns "$(<"$STAGE/$1/pid")"
    ssh "$1" "ip address add $2/24 dev eth0 && ip link set eth0 up"
    eventually prints 'state UP' ssh "$1" ip link show eth0
    eventually prints 'state UP' ip link show lan
}

_furnish() {
    mkdir -p "$STAGE/$1"/{lib,home}
    cp -RP $STAGE/etc "$STAGE/$1/etc"
    mount --bind "$STAGE/$1/etc" /etc
    mount --bind "$STAGE/$1/lib" /var/lib
    mount --bind "$STAGE/$1/home" $HOME
    hostname "$1"
    ip link set lo up
}
