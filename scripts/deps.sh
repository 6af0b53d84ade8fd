#!/usr/bin/env bash
# Makes sure that what the build (`deps.sh build`), a node (`deps.sh node`), a release (`deps.sh release ARCH`), a guest
# (`deps.sh vm ARCH`) or the tests (`deps.sh test GROUP...`, of tests/needs.txt) need is installed.
# Installs Debian packages where it may (root, or sudo without a password). Otherwise it prints the command, and stops
# unless it can go on without them. `deps.sh --check` only does that, for the build.
. "$(dirname "$0")/common.sh"

only_check=
if [ "${1:-}" = --check ]; then only_check=1 && shift; fi
missing=()
# Packages without which the build is slower, or tests are skipped.
wanted=()
need() { # need <package> <probe...>: the package is missing where the probe fails
    local package="$1"
    shift
    "$@" >/dev/null 2>&1 || missing+=("$package")
}
have_libclang() {
    # bindgen opens it at run time; LIBCLANG_PATH may name an own folder.
    # libclang-cpp, which many a machine has alone, is another library.
    local dir
    for dir in "${LIBCLANG_PATH:-/nonexistent}" /usr/lib/llvm-*/lib; do
        compgen -G "$dir/libclang.so*" && return
        compgen -G "$dir/libclang-[0-9]*.so*" && return
    done
    PATH="$PATH:/usr/sbin:/sbin" ldconfig -p | grep -E '[[:space:]]libclang(-[0-9]+)?\.so'
}
have_clang_headers() {
    compgen -G "/usr/lib/llvm-*/lib/clang/*/include/stddef.h" || compgen -G "/usr/lib/clang/*/include/stddef.h" ||
        compgen -G "/usr/lib64/clang/*/include/stddef.h" || compgen -G "/usr/lib/gcc/*/*/include/stddef.h"
}
# Only root has the sbin folders on its PATH.
have_admin_program() { PATH="$PATH:/usr/sbin:/sbin" command -v "$1"; }
have_ca_bundle() { [ -s /etc/ssl/certs/ca-certificates.crt ] || [ -s /etc/pki/tls/cert.pem ] || [ -s /etc/ssl/ca-bundle.pem ]; }

need g++ command -v g++
need make command -v make
need libclang-dev have_libclang
need libclang-dev have_clang_headers
# To download a prebuilt RocksDB, and the tests' programs.
if ! command -v micromamba >/dev/null && [ ! -x "$BUILD/micromamba" ]; then
    command -v curl >/dev/null || wanted+=(curl)
    command -v bzip2 >/dev/null || command -v python3 >/dev/null || wanted+=(bzip2)
fi
have_ca_bundle || wanted+=(ca-certificates)
if [ "${1:-build}" = release ]; then
    for program in skopeo zstd; do need $program command -v $program; done
elif [ "${1:-build}" = vm ]; then
    case "${2:-}" in
    arm64) need qemu-system-arm command -v qemu-system-aarch64 ;;
    *) need qemu-system-x86 command -v qemu-system-x86_64 ;;
    esac
    for pair in mmdebstrap curl openssh-client:ssh busybox-static:busybox iproute2:ip e2fsprogs:mkfs.ext4 kmod:depmod \
        systemd:systemctl; do
        need "${pair%:*}" have_admin_program "${pair#*:}"
    done
fi
if [[ ${1:-build} =~ ^(release|vm)$ ]]; then
    set_architecture "${2:-}"
    for program in patchelf python3; do need $program command -v $program; done
    if [ "$2" != "$(host_architecture)" ]; then
        need "g++-${TRIPLET//_/-}" command -v "$TRIPLET-g++"
        need qemu-user command -v "$QEMU"
    fi
elif [ "${1:-build}" = node ]; then
    # Masquerading and host ports of pods; the registries' certificates.
    need nftables have_admin_program nft
    need iptables have_admin_program iptables
    need ca-certificates have_ca_bundle
fi
if [ "${1:-build}" = test ]; then
    groups=("${@:2}")
    [ $# -gt 1 ] || groups=(test test-all)
    mapfile -t -O "${#wanted[@]}" wanted < <("$ROOT/scripts/need.sh" --packages "${groups[@]}")
fi

# The command that installs Debian's packages $@ here, under this system's names.
install_command() {
    local names=" $* "
    rename() { while [ $# -gt 0 ]; do names="${names/ $1 / $2 }" && shift 2; done; }
    if command -v apt-get >/dev/null; then
        echo "sudo apt-get update && sudo apt-get install -y --no-install-recommends $*"
    elif command -v dnf >/dev/null; then
        rename g++ gcc-c++ libclang-dev clang-devel iproute2 iproute busybox-static busybox
        echo "sudo dnf install${names% }"
    elif command -v zypper >/dev/null; then
        rename g++ gcc-c++ libclang-dev clang-devel
        echo "sudo zypper install${names% }"
    elif command -v pacman >/dev/null; then
        rename g++ gcc libclang-dev clang busybox-static busybox
        echo "sudo pacman -S${names% }"
    else
        echo "your package manager, for what Debian names $*"
    fi
}

as_root=()
may_install() {
    [ -z "$only_check" ] && command -v apt-get >/dev/null || return 1
    # The root of a user namespace may not.
    [ ! -w /var/lib/dpkg ] || return 0
    as_root=(sudo -n)
    sudo -n true 2>/dev/null
}

mapfile -t packages < <(printf '%s\n' "${missing[@]}" "${wanted[@]}" | grep . | sort -u)
if [ ${#packages[@]} -gt 0 ] && ! may_install; then
    how="missing system packages: ${packages[*]}. Install them with:
    $(install_command "${packages[@]}")"
    [ ${#missing[@]} = 0 ] || die "$how"
    say "going on despite $how"
elif [ ${#packages[@]} -gt 0 ]; then
    say "missing system packages: ${packages[*]}"
    say "installing them with apt-get"
    "${as_root[@]}" apt-get update -q
    # The tests start databases of their own: a package's service stays down.
    policy=/usr/sbin/policy-rc.d
    if [ ! -e "$policy" ]; then
        printf '#!/bin/sh\nexit 101\n' | "${as_root[@]}" tee "$policy" >/dev/null
        "${as_root[@]}" chmod 755 "$policy"
        trap '"${as_root[@]}" rm -f "$policy"' EXIT
    fi
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
        apt-get install -y -q --no-install-recommends "${packages[@]}"
fi

minimum="$(awk -F'"' '/^rust-version/ { print $2; exit }' "$ROOT/Cargo.toml")"
how="Rust $minimum or newer comes with rustup (Debian 12's own is too old):
    curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y
    . \"\$HOME/.cargo/env\"
then run this again."
command -v cargo >/dev/null 2>&1 || die "cargo is not installed. $how"
found="$(rustc --version | awk '{ print $2 }')"
if [ "$(printf '%s\n%s\n' "$minimum" "${found%%-*}" | sort -V | head -n 1)" != "$minimum" ]; then
    die "rustc $found is too old. $how"
fi
