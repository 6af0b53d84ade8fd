#!/usr/bin/env bash
# bundle.sh ARCH [--refresh]: puts the programs that a release carries into <build folder>/bundle/ARCH,
# from Debian's packages for amd64, arm64 or armhf. Without --refresh it does nothing where they are there.
#
#   bin, bin/aux   the container runtime and kubectl; the tools for hosts that lack them
#   lib/ID         their libraries, with the C library and its loader
#   licenses       the copyright file of each package, and PACKAGES with their versions
#
# The programs are changed to load these libraries and none of the host's, so they run on any
# distribution. The kernel takes only an absolute path for a loader, and runc and the shim execute
# themselves, so no wrapper can stand in: LIBRARIES_LINK, which an install makes, leads to `lib`.
# ID changes with the libraries, so that during an upgrade each program finds those it was built for.
. "$(dirname "$0")/common.sh"

arch="${1:-}"
set_architecture "$arch"
suite="${SKIFF_RUNTIME_SUITE:-sid}"
into="$BUILD/bundle/$arch"

# The programs of each package, by their places below `bin`.
declare -A PROGRAMS=(
    [containerd]="containerd containerd-shim-runc-v2 ctr"
    [runc]=runc
    [containernetworking-plugins]="bridge host-local loopback portmap bandwidth macvlan ipvlan static"
    [kubectl]=kubectl
    [nftables]=aux/nft
    [iproute2]=aux/ip
    [util-linux]=aux/setpriv
)

# Unpacks each package, and all that they depend on, into a folder of its own name.
download() {
    local package name
    APT_ARCHITECTURE="$arch" read_suite "$suite" || die "cannot read Debian's suite $suite; this needs apt and a Debian mirror"
    say "downloading the programs for $arch"
    APT_ARCHITECTURE="$arch" private_apt "$source" install -y --download-only --no-install-recommends \
        -o Debug::NoLocking=true "${!PROGRAMS[@]}" base-files >"$work/log" 2>&1 || die "$(tail -n 5 "$work/log")"
    mkdir "$work/packages"
    for package in "$work"/apt/cache/archives/*.deb; do
        name="$(dpkg-deb --field "$package" Package)"
        dpkg-deb --extract "$package" "$work/packages/$name"
        mv "$package" "$work/packages/$name.deb"
    done
}

# copy <file of a package> <place>, and notes the package.
copy() {
    local relative="${1#"$work/packages/"}"
    install -D -m 755 "$1" "$2"
    echo "${relative%%/*}" >>"$work/used"
}

first_file() { # first_file <what it is> <path>...
    local path
    for path in "${@:2}"; do
        if [ -f "$path" ]; then echo "$path" && return; fi
    done
    die "no package of $suite has $1 for $arch"
}

copy_libraries_of() {
    local name path
    for name in $(patchelf --print-needed "$1"); do
        [ ! -e "$work/libraries/$name" ] || continue
        path="$(first_file "$name" "$work"/packages/*/{usr/lib,lib}/"$TRIPLET/$name")"
        copy "$path" "$work/libraries/$name"
        copy_libraries_of "$path"
    done
}

copy_programs() {
    local package program name path
    for package in "${!PROGRAMS[@]}"; do
        for program in ${PROGRAMS[$package]}; do
            name="${program##*/}"
            path="$(first_file "$name" "$work/packages/$package"/{usr/,}{bin,sbin,lib/cni,libexec/cni}/"$name")"
            copy "$path" "$new/bin/$program"
            copy_libraries_of "$path"
        done
    done
}

# Sets `libraries` and `loader`.
relink() {
    local id program
    id="$(cd "$work/libraries" && sha256sum -- * | sha256sum | cut -c 1-12)"
    libraries="$new/lib/$id"
    mkdir "$new/lib"
    mv "$work/libraries" "$libraries"
    loader="$(cd "$libraries" && echo ld-linux*)"
    while IFS= read -r program; do
        [ -n "$(patchelf --print-needed "$program")" ] || continue
        # Unlike RUNPATH, RPATH also holds for what the libraries load.
        patchelf --force-rpath --set-rpath "$LIBRARIES_LINK/$id" "$program"
        patchelf --set-interpreter "$LIBRARIES_LINK/$id/$loader" "$program"
    done < <(find "$new/bin" -type f)
}

# Starts each program: one for another processor under qemu-user.
check() {
    local program run arguments
    if [ "$arch" = "$(host_architecture)" ]; then
        run=("$libraries/$loader" --library-path "$libraries")
    else
        mkdir -p "$work/root${LIBRARIES_LINK%/*}"
        ln -s "$new/lib" "$work/root$LIBRARIES_LINK"
        run=("$QEMU" -L "$work/root")
    fi
    while IFS= read -r program; do
        case "${program##*/}" in
        kubectl) arguments=(version --client) ;;
        ip) arguments=(-V) ;;
        containerd-shim-*) arguments=(-v) ;;
        *) arguments=(--version) ;;
        esac
        timeout 120 "${run[@]}" "$program" "${arguments[@]}" >"$work/log" 2>&1 </dev/null ||
            # nft opens its socket before it reads its flags, and qemu-user has no such socket.
            { [ "${run[0]}" = "$QEMU" ] && grep -q 'Netlink socket: Protocol not supported' "$work/log"; } ||
            die "${program##*/} for $arch does not run: $(tail -n 5 "$work/log")"
    done < <(find "$new/bin" -type f)
}

copy_licenses() {
    local package from
    mkdir "$new/licenses"
    # Debian's copyright files refer to these.
    cp -rL "$work/packages/base-files/usr/share/common-licenses" "$new/licenses/"
    cat >"$new/licenses/PACKAGES" <<TEXT
The programs and libraries in lib/skiff are from these packages of Debian $suite. Only the programs' paths to their
loader and libraries were changed. https://snapshot.debian.org/package/SOURCE/VERSION/ has the source and the
copyright file of each, and of each package that was compiled into one (Built-Using).

TEXT
    while IFS= read -r package; do
        from="$work/packages/$package/usr/share/doc/$package"
        # Packages of one source may share a folder.
        [ ! -L "$from" ] || from="$(echo "$work"/packages/*/usr/share/doc/"$(readlink "$from")")"
        cp "$from/copyright" "$new/licenses/$package.copyright"
        dpkg-deb --field "$work/packages/$package.deb" Package Version Source Built-Using Static-Built-Using
        echo
    done < <(sort -u "$work/used") >>"$new/licenses/PACKAGES"
}

mkdir -p "$BUILD/bundle"
# Several tests may ask at once.
exec 9>"$into.lock"
flock -w 900 9 || die "another run has held $into.lock for 15 minutes"
recipe="$suite $(sha256sum <"$0")"
if [ "${2:-}" != --refresh ] && [ "$(cat "$into/recipe" 2>/dev/null)" = "$recipe" ]; then exit 0; fi

work="$(mktemp -d "$BUILD/bundle/new.XXXXXX")"
trap 'rm -rf "$work"' EXIT
new="$work/bundle"
. "$ROOT/tests/debian.sh"
umask 022

download
copy_programs
relink
check
copy_licenses
echo "$recipe" >"$new/recipe"
rm -rf "$into"
mv "$new" "$into"
say "the programs for $arch are in $into"
