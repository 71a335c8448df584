# shellcheck shell=bash
# Part of deploy/check: the life of an installation, inside the discarded copy of the system.
set -Eeuo pipefail
[[ $$ = 1 && -d /.upper ]] || { echo "these stories remove an installation; run deploy/check" >&2; exit 1; }
exec 3>&2
trap 'tail -30 /tmp/log >&3; echo "check: line $LINENO of stories.sh failed: $BASH_COMMAND" >&3' ERR

the_package_installs_user_unit_and_manuals() {
    install_deb
    [ "$(id -Gn outpost | xargs -n1 | sort | xargs)" = "dialout gpio i2c outpost spi" ]
    [ -f /lib/udev/rules.d/60-outpost.rules ] || [ -f /usr/lib/udev/rules.d/60-outpost.rules ]
    [ -L /etc/systemd/system/multi-user.target.wants/outpost.service ]
    [ -z "$(dpkg --verify outpost)" ]
    zgrep -q '^.TH outpost 1' /usr/share/man/man1/outpost.1.gz
    bash -c '. /usr/share/bash-completion/completions/outpost && complete -p outpost'
    grep -q '^rustls ' /usr/share/doc/outpost/copyright
}

a_fresh_service_serves_loopback_only() {
    start_service
    [ "$(ss -Hltun | awk '{print $5}' | sort | xargs)" = "127.0.0.1:18080 127.0.0.1:1883" ]
    mosquitto_pub -t kept -m before-init -r -q 1
    [ -f "$(curl -s http://127.0.0.1:18080/nothing | grep -o '/usr/share/.*\.md')" ]
    stop_node
}

init_secures_the_service_and_keeps_its_data() {
    outpost init >/tmp/init
    start_service
    [ "$(as_admin /etc/outpost mosquitto_sub -t kept -C 1 -W 30)" = before-init ]
    if mosquitto_pub -t kept -m anonymous -q 1; then false; fi
    stop_node
}

upgrade_and_purge_keep_keys_and_data() {
    cp -a /etc/outpost /tmp/before
    install_deb
    dpkg --purge outpost
    [ ! -e /usr/bin/outpost ]
    [ ! -L /etc/systemd/system/multi-user.target.wants/outpost.service ]
    diff -r /etc/outpost /tmp/before
}

the_archive_takes_over_from_the_package() {
    tar -xzf /packages/outpost-[0-9]*.tar.gz -C /usr --strip-components=1 --no-overwrite-dir
    start_service
    [ "$(as_admin /etc/outpost mosquitto_sub -t kept -C 1 -W 30)" = before-init ]
    stop_node
}

the_image_runs_init_and_a_node_without_root() {
    skopeo copy --quiet "docker-archive:$(echo /packages/outpost-image-*.tar)" oci:/tmp/oci:outpost
    umoci unpack --image /tmp/oci:outpost /tmp/bundle
    cp -a /dev /tmp/bundle/rootfs
    local in_image=(chroot --userspec outpost:outpost /tmp/bundle/rootfs outpost)
    "${in_image[@]}" init --dir /etc/outpost >/tmp/init
    start_node "${in_image[@]}" node -c /etc/outpost/outpost.toml
    as_admin /tmp/bundle/rootfs/etc/outpost mosquitto_pub -t kept -m image -q 1
    stop_node
}

the_stateful_set_has_a_valid_configuration() {
    mkdir -p /tmp/pod/conf.d
    sed -n '/^  outpost.toml: |/,/^---/s/^    //p' /deploy/kubernetes/outpost.yaml >/tmp/pod/outpost.toml
    echo 'a password' | outpost passwd admin >/tmp/pod/conf.d/users.toml
    outpost config check /tmp/pod/outpost.toml --set=cluster.{cert=node.pem,key=node.key}
}

# Minimal systems exclude manuals.
install_deb() { dpkg --path-include='*' --no-triggers --install /packages/*.deb; }

# The copy has no running systemd, so the unit's commands are run directly.
# shellcheck disable=SC2046
start_service() {
    local as_user=(setpriv --reuid "$(unit User)" --regid "$(unit Group)" --init-groups)
    "${as_user[@]}" $(unit ExecStartPre)
    start_node "${as_user[@]}" $(unit ExecStart)
}

unit() { sed -n "s/^$1=//p" /usr/lib/systemd/system/outpost.service; }

start_node() {
    : >/tmp/log
    "$@" &
    node=$!
    until grep -q 'the node is up' /tmp/log; do kill -0 $node; sleep 0.1; done
}

stop_node() { kill "$node"; wait "$node"; }

as_admin() {
    "${@:2}" -h localhost -p 8883 --cafile "$1/ca.pem" -u admin -P "$(grep -oiPm1 '^\s*password\s+\K\S+' /tmp/init)"
}

# The copy may show an installation of the machine.
dpkg --purge outpost &>/tmp/log
rm -rf /etc/outpost /var/lib/outpost /etc/systemd/system/{,*/}outpost.service*
sed -i '/^outpost:/d; s/\boutpost\b,\?//' /etc/{passwd,shadow,group,gshadow}

for story in \
    the_package_installs_user_unit_and_manuals \
    a_fresh_service_serves_loopback_only \
    init_secures_the_service_and_keeps_its_data \
    upgrade_and_purge_keep_keys_and_data \
    the_archive_takes_over_from_the_package \
    the_image_runs_init_and_a_node_without_root \
    the_stateful_set_has_a_valid_configuration; do
    $story &>>/tmp/log
    echo "ok: $story"
done
