# shellcheck shell=bash disable=SC2034,SC2154
# Part of deploy/package: architectures, toolchains and the compiler run.

# Sets the names that Rust, Debian, qemu and OCI have for an architecture, and the oldest glibc to link against.
select_architecture() {
    local row
    case $1 in
    amd64)   row="x86_64-unknown-linux-gnu      amd64   x86_64-linux-gnu    x86_64  amd64   2.17" ;;
    arm64)   row="aarch64-unknown-linux-gnu     arm64   aarch64-linux-gnu   aarch64 arm64   2.17" ;;
    armhf)   row="armv7-unknown-linux-gnueabihf armhf   arm-linux-gnueabihf arm     arm     2.17" ;;
    armv6)   row="arm-unknown-linux-gnueabihf   armhf   arm-linux-gnueabihf arm     arm     2.17" ;;
    riscv64) row="riscv64gc-unknown-linux-gnu   riscv64 riscv64-linux-gnu   riscv64 riscv64 2.27" ;;
    *) die "unknown architecture '$1'; choose amd64, arm64, armhf, armv6 or riscv64" ;;
    esac
    arch=$1
    read -r rust_target debian_arch triplet qemu_arch oci_arch glibc <<<"$row"
}

# Builds the program and sets $binary.
compile() {
    local profile=gateway options=(--locked -p outpost-cli --bin outpost)
    case $build in
    full) profile=dist ;;
    gateway) options+=(--no-default-features --features gateway) ;;
    smallest) options+=(--no-default-features) ;;
    esac
    options+=(--profile "$profile")
    if $native; then
        cargo build "${options[@]}"
        binary=$target_dir/$profile/outpost
    else
        cross_build "${options[@]}"
        binary=$target_dir/$rust_target/$profile/outpost
    fi
}

# Zig compiles the C parts and links against an old glibc.
cross_build() (
    command -v cargo-zigbuild >/dev/null || use_own_zig
    has_std || rustup target add "$rust_target" || use_debian_rust
    # mimalloc asks for libatomic on ARM. Zig has those functions built in, and no library of that name.
    DEP_ATOMIC=c cargo-zigbuild zigbuild --target "$rust_target.$glibc" "$@"
)

has_std() { [ -d "$("${RUSTC:-rustc}" --print target-libdir --target "$rust_target")" ]; }

use_own_zig() {
    if [ ! -x "$tools/zig/bin/cargo-zigbuild" ]; then
        python3 -m venv "$tools/zig"
        "$tools/zig/bin/pip" install --quiet ziglang==0.17.1 cargo-zigbuild==0.24.1
    fi
    PATH=$tools/zig/bin:$PATH
}

# A standard library fits only the compiler that built it, so both come from Debian. They are unpacked, not installed.
use_debian_rust() {
    local usr=$tools/debian/usr
    say "rustup cannot add $rust_target; using Debian's rustc-web"
    export RUSTC=$tools/rustc
    [ -x "$RUSTC" ] || unpack_debian_rustc
    case $arch in
    armv6 | riscv64)
        # Debian 12 has no such port, so cargo builds the standard library from its source.
        [ -d "$usr/lib/rustlib/src" ] || unpack_debian rust-web-src
        export RUSTC_BOOTSTRAP=1 CARGO_UNSTABLE_BUILD_STD=std,panic_unwind
        ;;
    *) has_std || unpack_debian "libstd-rust-web-dev:$debian_arch" ;;
    esac
}

unpack_debian_rustc() {
    local libraries
    private_apt apt-get -qq update
    mapfile -t libraries < <(private_apt apt-cache depends --recurse --important rustc-web |
        grep -E '^lib(std-rust-web|llvm|edit|xml2|z3|icu)[^:]*$')
    unpack_debian rustc-web "${libraries[@]}"
    printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" exec "%s" "$@"\n' "$usr/lib/$(cc -dumpmachine)" "$usr/bin/rustc" >"$RUSTC"
    chmod +x "$RUSTC"
}

unpack_debian() (
    cd "$(mktemp -d -p "$work")" || exit
    private_apt apt-get -qq download "$@" || die "apt cannot download $*; install rustup, or remove $tools and retry"
    for package in *.deb; do dpkg-deb --extract "$package" "$tools/debian"; done
)

# Package lists of its own leave the machine's architectures alone.
private_apt() {
    mkdir -p "$tools/apt/partial"
    "$@" -o Dir::State::Lists="$tools/apt" -o Dir::Cache="$tools/apt" -o APT::Architectures=amd64,arm64,armhf
}
