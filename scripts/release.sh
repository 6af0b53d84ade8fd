#!/usr/bin/env bash
# Packs a ready binary into the files of a release; docs/install.md describes them.
#
#   release.sh --binary PATH [--arch amd64|arm64|armhf] [--out DIR] [--fast] [archive] [deb] [images] [image] [upgrade]
#
# By default it makes all five, for this machine, in <build folder>/release. --fast is for tests: it takes
# any binary and the programs that were downloaded before, and hardly compresses.
. "$(dirname "$0")/common.sh"

binary='' arch="$(host_architecture)" out="$BUILD/release" fast=false parts=()
while [ $# -gt 0 ]; do
    case $1 in
    --binary | --arch | --out)
        [ $# -gt 1 ] || die "$1 needs a value"
        declare "${1#--}=$2"
        shift
        ;;
    --fast) fast=true ;;
    archive | deb | images | image | upgrade) parts+=("$1") ;;
    *) die "unknown argument $1; the first lines of $0 list them" ;;
    esac
    shift
done
[ ${#parts[@]} -gt 0 ] || parts=(archive deb images image upgrade)
set_architecture "$arch"
version="$(tr -d '[:space:]' <"$ROOT/VERSION")"
deb="skiff_${version#v}_$arch.deb"
# Files have the time of the commit, so that the same inputs give the same bytes.
SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:-$(git -C "$ROOT" log -1 --format=%ct 2>/dev/null || date +%s)}"
export SOURCE_DATE_EPOCH

check_binary() {
    local run=() reported
    [ -n "$binary" ] || die "--binary is missing"
    [ -f "$binary" ] || die "$binary not found"
    ! $fast || return 0
    [[ $(readelf -d "$binary") != *'(NEEDED)'* ]] || die "$binary is dynamically linked; make static builds one that is not"
    [ "$arch" = "$(host_architecture)" ] || run=("$QEMU")
    reported="$("${run[@]}" "$(realpath "$binary")" --version | sed -n 's/^Skiff Version: //p')" ||
        die "$binary does not run on $arch"
    [ "$reported" = "$version" ] || die "$binary is version $reported, but this checkout is $version"
}

# What the archive and the package share, as it lies below a prefix such as /usr.
make_prefix() {
    [ ! -d "$prefix" ] || return 0
    check_binary
    local bundle="$BUILD/bundle/$arch" doc="$prefix/share/doc/skiff" refresh=(--refresh)
    ! $fast || refresh=()
    "$ROOT/scripts/bundle.sh" "$arch" "${refresh[@]}"
    install -D -m 755 "$binary" "$prefix/bin/skiff"
    mkdir -p "$prefix/lib/skiff" "$doc"
    cp -r "$bundle/bin" "$bundle/lib" "$prefix/lib/skiff/"
    cp -r "$bundle/licenses" "$doc/programs"
    cp "$ROOT/LICENSE" "$doc/copyright"
    python3 "$ROOT/scripts/licenses.py" "$RUST_TARGET" >"$doc/crates.txt"
    # The binary has the C and C++ libraries in it.
    cp "$bundle/licenses/libc6.copyright" "$doc/glibc.copyright"
    [ ! -f /usr/share/doc/libstdc++6/copyright ] || cp /usr/share/doc/libstdc++6/copyright "$doc/libstdc++.copyright"
}

# The content of the archive.
make_unpacked() {
    make_prefix
    local folder="$work/skiff-$arch" sums
    [ ! -d "$folder" ] || return 0
    cp -al "$prefix" "$folder"
    install -m 755 "$ROOT/install.sh" "$folder/"
    sums="$(cd "$folder" && find . -type f -printf '%P\0' | LC_ALL=C sort -z | xargs -0 sha256sum)"
    echo "$sums" >"$folder/SHA256SUMS"
}

make_archive() {
    make_unpacked
    local level=-9
    ! $fast || level=-1
    tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "skiff-$arch" |
        gzip -n "$level" >"$work/new"
    mv "$work/new" "$out/skiff-$arch.tar.gz"
}

# Prints what a function of install.sh writes, for the package's paths.
# shellcheck disable=SC2034 # for that function
from_install_script() (
    # shellcheck disable=SC1090 # all but its last line, which installs
    . <(sed '$d' "$ROOT/install.sh")
    MARK='# Part of the package skiff.' INIT=systemd
    UNIT_DIR=/usr/lib/systemd/system BIN_DIR=/usr/bin RUNTIME_DIR=/usr/lib/skiff/bin
    "$@"
)

make_deb() {
    make_prefix
    local root="$work/package" from="$ROOT/deploy/debian" unit compression=-Zxz
    ! $fast || compression=-Znone
    mkdir -p "$root/DEBIAN" "$root${LIBRARIES_LINK%/*}"
    cp -al "$prefix" "$root/usr"
    ln -s /usr/lib/skiff/lib "$root$LIBRARIES_LINK"
    install -D -m 644 "$from/config.yaml" "$root/etc/skiff/config.yaml"
    mkdir -p "$root/usr/lib/systemd/system"
    for unit in skiff:server skiff-agent:agent; do
        from_install_script systemd_unit "${unit%:*}" "${unit#*:}" notify | grep -v '\.service\.env$' \
            >"$root/usr/lib/systemd/system/${unit%:*}.service"
    done
    from_install_script killall_script >"$root/usr/bin/skiff-killall.sh"
    chmod 755 "$root/usr/bin/skiff-killall.sh"
    for script in preinst postinst prerm postrm; do install -m 755 "$from/$script.sh" "$root/DEBIAN/$script"; done
    echo /etc/skiff/config.yaml >"$root/DEBIAN/conffiles"
    (cd "$root" && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
    sed "s/@VERSION@/${version#v}/; s/@ARCHITECTURE@/$arch/; s/@SIZE@/$(du -sk --apparent-size "$root" | cut -f 1)/" \
        "$from/control" >"$root/DEBIAN/control"
    dpkg-deb --root-owner-group "$compression" --build "$root" "$work/new" >/dev/null
    mv "$work/new" "$out/$deb"
}

# pack_images <file> [<prefix> [<busybox>]]
pack_images() {
    local level=-12
    ! $fast || level=-1
    LIBRARIES_LINK=$LIBRARIES_LINK python3 "$ROOT/scripts/images.py" "$arch" "$work/$1" "${@:2}"
    tar -C "$work/$1" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
        -c oci-layout index.json blobs | zstd -q -T0 "$level" >"$work/new"
    mv "$work/new" "$out/$1"
}

make_images() { pack_images "skiff-airgap-images-$arch.tar.zst"; }

# What the pods of clusters within a cluster run, and the chart of their controller.
make_image() {
    make_prefix
    pack_images "skiff-image-$arch.tar.zst" "$prefix"
    tar -C "$ROOT/deploy/charts" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
        -c skiff-clusters | gzip -n >"$out/skiff-clusters.tgz"
}

# What the jobs of system-upgrade-controller run, and their Plans.
make_upgrade() {
    make_unpacked
    . "$ROOT/tests/debian.sh"
    APT_ARCHITECTURE="$arch" unpack_packages "${SKIFF_RUNTIME_SUITE:-sid}" busybox-static ||
        die "cannot download busybox-static for $arch; this needs apt and a Debian mirror"
    dpkg-deb --field "$work"/deb/busybox-static*.deb Package Version Source Built-Using \
        >"$work/unpacked/usr/share/doc/busybox-static/PACKAGE"
    pack_images "skiff-upgrade-image-$arch.tar.zst" "$work/skiff-$arch" "$work/unpacked"
    sed "s/^  version: .*/  version: $version/" "$ROOT/deploy/upgrade/plans.yaml" >"$out/skiff-upgrade-plans.yaml"
}

# Of the files that are there, so that the parts can be made one by one.
write_checksums() (
    cd "$out"
    for file in install.sh "skiff-$arch.tar.gz" "$deb" skiff-{airgap-images,image,upgrade-image}-"$arch.tar.zst" \
        skiff-clusters.tgz skiff-upgrade-plans.yaml; do
        [ ! -f "$file" ] || sha256sum "$file"
    done >"sha256sum-$arch.txt"
)

umask 022
mkdir -p "$out"
# Absolute, since apt takes a relative path to be below its own folders.
work="$(mktemp -d "$(realpath "$out")/.new.XXXXXX")"
trap 'rm -rf "$work"' EXIT
prefix="$work/prefix"
for part in "${parts[@]}"; do
    "make_$part"
    install -m 755 "$ROOT/install.sh" "$out/"
    write_checksums
done
say "$version for $arch is in $out"
