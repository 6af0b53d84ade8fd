#!/usr/bin/env bash
# Links the release so that it needs nothing of the system it runs on, not even a C
# library: <build folder>/static/skiff. SKIFF_PROFILE names cargo's profile (release), and
# arguments go to cargo. For another processor see cross.sh.
. "$(dirname "$0")/common.sh"
export_cargo_env

into="$BUILD/static"
profile="${SKIFF_PROFILE:-release}"
mkdir -p "$into/libraries"
target=() link=()
if [ -n "${SKIFF_TARGET:-}" ]; then
    target=(--target "$SKIFF_TARGET")
elif [ "$profile" = release ] && [ -f "$PROFILE" ]; then
    say "using PGO profile $PROFILE"
    SKIFF_TARGET="$(rustc --print host-tuple)"
    target=(--target "$SKIFF_TARGET")
    export RUSTFLAGS="${RUSTFLAGS:-} -Cprofile-use=$PROFILE"
fi

case "${SKIFF_TARGET:-$(uname -m)}" in
# jemalloc refuses pages larger than those it was built for; kernels have 4, 16 (Raspberry Pi 5) or 64 KiB.
aarch64*) export JEMALLOC_SYS_WITH_LG_PAGE=16 ;;
arm*) export JEMALLOC_SYS_WITH_LG_PAGE=14 ;;
x86_64*)
    # Saves 2 MB. An older glibc would not apply such relocations.
    if printf 'glibc 2.36\n%s\n' "$(getconf GNU_LIBC_VERSION)" | sort -CV; then link=(-C "link-arg=-Wl,-z,pack-relative-relocs"); fi
    ;;
esac

# The LLD that rustup brings. GNU ld takes many minutes for armhf, and cannot make one of functions with the same code.
lld="$(rustc --print target-libdir)/../bin/gcc-ld"
if [ -e "$lld/ld.lld" ]; then
    link+=(-C "link-arg=-B$lld" -C link-arg=-fuse-ld=lld)
    [ "$profile" != dist ] || link+=(-C "link-arg=-Wl,--icf=all")
fi

# On arm64 glibc's code reaches only the first 4,096 entries of the GOT, and LLD does not say when that is too few. It
# makes the entries in the order in which it has met the symbols, so it gets to see glibc first.
if [[ ${SKIFF_TARGET:-$(uname -m)} == aarch64* ]]; then
    [ -e "$lld/ld.lld" ] || die "a static binary for arm64 needs the LLD of rustup's toolchain"
    printf '%s\n' '%rename startfile usual_startfile' '' '*startfile:' '%(usual_startfile) -lc -lm -lgcc' >"$into/glibc-first.specs"
    link+=(-C "link-arg=-specs=$into/glibc-first.specs")
fi

# Crates name the C++ and C libraries without saying that they shall be the static ones.
# In a folder that has no others, and is looked at first, the linker finds these.
for name in stdc++ c m dl pthread rt util atomic; do
    path="$("${SKIFF_CXX:-g++}" -print-file-name="lib$name.a")"
    [ -f "$path" ] || die "lib$name.a is missing; install the g++ and libc6-dev packages"
    ln -sf "$path" "$into/libraries/lib$name.a"
done

# Cargo links again only when an argument changes, so the object is named after its source.
malloc="$into/malloc-$(sha256sum <"$ROOT/scripts/static-malloc.c" | cut -c1-12).o"
"${SKIFF_CXX:-g++}" -x c -O2 -fPIC -funwind-tables -c "$ROOT/scripts/static-malloc.c" -o "$malloc"
link+=(-C "link-arg=$malloc" -C "link-arg=-Wl$(readelf -sW "$malloc" | sed -n 's/.* __wrap_/,--wrap=/p' | tr -d '\n')")

# The functions that a server runs go next to each other, so that the rest is never read into memory.
unset ORDER_FILE
if [ -n "${SKIFF_FUNCTION_ORDER:-}" ]; then
    [ -e "$lld/ld.lld" ] || die "SKIFF_FUNCTION_ORDER needs the LLD of rustup's toolchain"
    order="$into/order-$(sha256sum <"$SKIFF_FUNCTION_ORDER" | cut -c1-12).txt"
    [ -f "$order" ] || cp "$SKIFF_FUNCTION_ORDER" "$order"
    link+=(-C "link-arg=-Wl,--symbol-ordering-file=$order,--no-warn-symbol-ordering")
elif [ -z "${SKIFF_CXX:-}" ] && [ "$(uname -m)" = x86_64 ] && [ -e "$lld/ld.lld" ]; then
    export ORDER_FILE="$into/functions-$profile.txt"
    ! command -v python3 >/dev/null || link+=(-C "linker=$ROOT/scripts/order-functions.py")
fi

# The flags are for the binary alone: all crates below it are those of `make build`, or of `make pgo`.
cd "$ROOT"
cargo rustc --profile "$profile" --bin skiff "${target[@]}" "$@" -- \
    -C target-feature=+crt-static -L native="$into/libraries" "${link[@]}"
if [ -n "${ORDER_FILE:-}" ] && [ ! -s "$ORDER_FILE" ]; then
    say "warning: the functions are not ordered, so the binary takes more memory." \
        "Ordering needs python3, ip, ptrace and user namespaces; see ${ORDER_FILE%.txt}.log"
fi

"${SKIFF_STRIP:-strip}" -o "$into/skiff.new" "$CARGO_TARGET_DIR/${SKIFF_TARGET:-}/$profile/skiff"
if readelf -d "$into/skiff.new" | grep -F '(NEEDED)' >&2; then
    die "the binary is still dynamically linked to these libraries"
fi
# A mistake in static-malloc.c shows before main, some only if every allocation is sampled.
for options in prof_active:false prof_active:true,lg_prof_sample:0; do
    [ -n "${SKIFF_CXX:-}" ] || _RJEM_MALLOC_CONF="$options" "$into/skiff.new" --version >/dev/null ||
        die "the binary does not start with jemalloc's $options"
done
mv "$into/skiff.new" "$into/skiff"
(cd "$into" && sha256sum skiff >skiff.sha256)
say "$into/skiff: $(($(stat -c %s "$into/skiff") / 1000000)) MB"
