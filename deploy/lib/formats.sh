# shellcheck shell=bash disable=SC2154
# Part of deploy/package: the archive, the Debian package and the container image of one program.

# The user of the image. deploy/kubernetes has the same number.
IMAGE_UID=65532

# Collects the content of /usr, which all formats share.
stage_files() {
    local usr=$work/usr doc=$work/usr/share/doc/outpost
    install -D "$binary" "$usr/bin/outpost"
    put "$usr/lib/systemd/system/outpost.service" <deploy/systemd/outpost.service
    put "$usr/lib/sysusers.d/outpost.conf" <deploy/systemd/sysusers.conf
    put "$usr/lib/udev/rules.d/60-outpost.rules" <deploy/udev/60-outpost.rules
    put "$usr/share/outpost/outpost.toml" <deploy/outpost.toml
    python3 deploy/lib/licences.py "$rust_target" | put "$doc/copyright"
    cp -r --no-preserve=mode README.md CHANGELOG.md docs "$doc"
    [ "$build" = full ] || return 0
    run_program man --out "$usr/share/man/man1"
    gzip -9n "$usr"/share/man/man1/*
    run_program completions bash | put "$usr/share/bash-completion/completions/outpost"
    run_program completions zsh | put "$usr/share/zsh/vendor-completions/_outpost"
    run_program completions fish | put "$usr/share/fish/vendor_completions.d/outpost.fish"
}

make_archive() {
    local name=outpost-$version-$arch
    [ "$build" = full ] || name=outpost-$build-$version-$arch
    begin_file "$name.tar.gz"
    tar_as 0 -C "$work" --transform "s/^usr/$name/" usr | gzip -n >"$file"
}

make_deb() {
    local root=$work/deb depends
    mkdir -p "$root/DEBIAN" "$root/lib"
    cp -r "$work/usr" "$root"
    # The tools of Debian 12 and older look for units and rules in /lib.
    mv "$root/usr/lib/systemd" "$root/usr/lib/udev" "$root/lib"
    install deploy/debian/{postinst,prerm,postrm} "$root/DEBIAN"
    depends="libc6 (>= $(glibc_needed)), adduser, init-system-helpers (>= 1.48)"
    [[ $(libraries_needed) != *libgcc_s* ]] || depends+=", libgcc-s1"
    cat - deploy/debian/control >"$root/DEBIAN/control" <<END
Package: outpost
Version: ${version/-/\~}
Architecture: $debian_arch
Maintainer: ${OUTPOST_MAINTAINER:-Outpost developers}
Installed-Size: $(du -sk --apparent-size "$root" | cut -f1)
Depends: $depends
END
    (cd "$root" && find lib usr -type f -exec md5sum {} + | sort -k2 >DEBIAN/md5sums)
    begin_file "outpost_${version}_$debian_arch.deb"
    # Ubuntu's default is zstd, which Debian 11 cannot read.
    SOURCE_DATE_EPOCH=$epoch dpkg-deb --root-owner-group -Zxz --build "$root" "$file" >/dev/null
}

make_image() {
    local root=$work/image image=$work/oci:outpost volumes=(etc/outpost var/lib/outpost) created
    created=$(date -u -d "@$epoch" +%FT%TZ)
    stage_image
    tar_as 0 -C "$root" "${volumes[@]/#/--exclude=./}" -f "$work/layer.tar" .
    tar_as $IMAGE_UID -C "$root" -f "$work/volumes.tar" "${volumes[@]}"
    tar --concatenate -f "$work/layer.tar" "$work/volumes.tar"
    umoci init --layout "$work/oci"
    umoci new --image "$image"
    umoci raw add-layer --history.created "$created" --image "$image" "$work/layer.tar"
    umoci config --no-history --image "$image" --created "$created" \
        --os linux --architecture "$oci_arch" --config.user $IMAGE_UID:$IMAGE_UID \
        --config.entrypoint /usr/bin/outpost --config.cmd={node,-c,/etc/outpost/outpost.toml} \
        --config.env={PATH=/usr/bin,OUTPOST_NODE__DATA_DIR=/var/lib/outpost} --config.workingdir /etc/outpost \
        --config.volume /var/lib/outpost --config.exposedports={8883/tcp,17447/udp} \
        --config.label=org.opencontainers.image.{title=Outpost,version="$version"}
    begin_file "outpost-image-$version-$arch.tar"
    # Not compressed: skopeo 1.9 fails to read such a file.
    skopeo copy --quiet "oci:$image" "docker-archive:$work/image.tar:outpost:$version"
    mv "$work/image.tar" "$file"
}

# The image has the program, its C library and the public CAs, and no shell.
stage_image() {
    local from=/lib/$triplet loader library
    ! is_foreign || from=/usr/$triplet/lib
    install -D "$binary" "$root/usr/bin/outpost"
    loader=$(readelf --program-headers "$binary" | grep -oP '/lib\S*/ld-[^]]+')
    install -D "$from/${loader##*/}" "$root$loader"
    for library in $(libraries_needed); do install -D "$from/$library" "$root/lib/$triplet/$library"; done
    mkdir -p "$root/usr/share" "$root/var/lib/outpost"
    mkdir -m 1777 "$root/tmp"
    cp -r "$work/usr/share/doc" /usr/share/common-licenses "$root/usr/share"
    cp --parents /usr/share/doc/{libc6,libgcc-s1,ca-certificates}/copyright "$root"
    # Not the bundle in /etc/ssl, which includes the private CAs of the building machine.
    awk 1 /usr/share/ca-certificates/mozilla/*.crt | put "$root/etc/ssl/certs/ca-certificates.crt"
    put "$root/etc/outpost/outpost.toml" <deploy/outpost.toml
    echo "outpost:x:$IMAGE_UID:$IMAGE_UID::/var/lib/outpost:/sbin/nologin" >"$root/etc/passwd"
    echo "outpost:x:$IMAGE_UID:" >"$root/etc/group"
    echo "hosts: files dns" >"$root/etc/nsswitch.conf"
}

# Sets $file, and removes the signature of an earlier file of that name.
begin_file() {
    file=$out/$1
    made+=("$file")
    rm -f "$file.minisig"
}

libraries_needed() { readelf --dynamic "$binary" | grep -oP 'NEEDED.*\[\K[^]]+'; }
put() { mkdir -p "${1%/*}" && cat >"$1"; }
tar_as() { tar --create --sort=name --mtime="@$epoch" --numeric-owner --owner="$1" --group="$1" "${@:2}"; }
